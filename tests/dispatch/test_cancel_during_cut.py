"""A cancellation gives a definite and true answer, even if a node that was cut off has run the task."""

from __future__ import annotations

import pytest

from quorate.consensus import Outcome
from tests.dispatch.options import cancelling_at_takeover, cancelling_while_cut
from tests.dispatch.run import play, simulated
from tests.dispatch.scenario import ONE_WAY_CUTS, PLAIN, Change, Scenario, Submit


@pytest.mark.parametrize("fault", ["cut", *ONE_WAY_CUTS])
def test_the_new_owner_of_a_delayed_task_does_not_override_its_success_on_the_evicted_owner(fault: str) -> None:
    scenario = Scenario(
        seed=1,
        submits=[Submit(PLAIN, delay_s=1.4) for _ in range(12)],
        changes=[Change(1.0, fault), Change(1.1, "cancel_delayed")],
        absences_s=[3.5],
        returns=0.0,
        cancel_timeout_s=30.0,
        has_duplicate_due_tasks=True,
    )
    with simulated(scenario) as world:
        world.run()
        done = {key for key in world.submits if world.ledger.machine.executed.outcome(key) is Outcome.DONE}
        assert done == set(+world.invariants.effects)
        assert bool(done) == (fault != "mute"), "a node runs a cancelled task only if it cannot learn of that"
        assert world.invariants.checks["told too late"] == len(done)


@pytest.mark.parametrize("seed", [5, 7, 10, 14, 22, 26])
def test_a_delayed_task_that_is_cancelled_during_a_fault_gets_a_true_answer(seed: int) -> None:
    result = play(cancelling_while_cut(seed))
    assert result.clean, result.why


def test_a_success_that_the_next_owner_has_overridden_is_reported() -> None:
    results = [play(cancelling_at_takeover(seed)) for seed in range(11, 16)]
    assert {result.seed: result.why for result in results if not result.clean} == {}
    assert any(result.checks["cancelled despite a success"] for result in results)
