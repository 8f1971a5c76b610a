"""A guest's reasons are true, although they have crossed a connection."""

from __future__ import annotations

from tests.dispatch.guest_scenarios import on_one_guest
from tests.dispatch.run import play
from tests.dispatch.scenario import PLAIN, Submit


def test_a_guest_reports_a_concurrency_limit_as_a_whole_number() -> None:
    tasks = [Submit(PLAIN, 0.2, run_s=4.0) for _ in range(3)]
    result = play(on_one_guest(1, *tasks, handlers={PLAIN: {"max_running": 1}}))
    assert result.clean, result.why
    assert result.checks["reason CONCURRENCY_LIMIT"]
