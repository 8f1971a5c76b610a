"""A cancellation names the worker on which it has interrupted a task, even if that worker changes hosts meanwhile."""

from __future__ import annotations

from tests.dispatch.guest_scenarios import on_one_guest
from tests.dispatch.run import play
from tests.dispatch.scenario import PLAIN, Change, Submit


def test_the_next_host_reports_an_interrupted_run_whose_claim_has_ended() -> None:
    scenarios = [
        on_one_guest(
            seed,
            Submit(PLAIN, 0.2, 5.0),
            changes=[Change(2.0, "cancel"), Change(2.0 + 0.01 * (seed % 20), "break_link")],
            lag_s=0.3,
        )
        for seed in range(100)
    ]
    results = [play(scenario) for scenario in scenarios]
    assert {result.seed: result.why for result in results if not result.clean} == {}
    assert any(result.checks["told cancelled"] for result in results)
