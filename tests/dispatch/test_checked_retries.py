"""A retry that has passed its check waits for its permit under its claim, until it gets one or cannot run."""

from __future__ import annotations

import pytest

from quorate.cluster.node.lifecycle.live_task import State
from quorate.cluster.values.log.reasons import Cause
from quorate.consensus import ClaimState, Outcome
from quorate.executor import Limit
from quorate.executor.handlers.guarantee import CheckTerms
from tests.dispatch.limits import HELD_TENANT, PURGED_TENANT
from tests.dispatch.run import simulated
from tests.dispatch.scenario import ONCE, PLAIN, Change, Scenario, Submit

ACTS_S = 6.0


def history(action: str, **options: object) -> Scenario:
    """Return a payment that fails once. Another task uses the rest of the quota while the retry waits for its check."""
    limits = [Limit("calls", rate=1500, per="hour", weighted=True)]
    return Scenario(
        seed=1,
        submits=[Submit(ONCE, 0.3, failures=1, cost=600, **options), Submit(PLAIN, 2.0, cost=400)],
        changes=[Change(ACTS_S, action), Change(ACTS_S + 2.5, "lift_limits")],
        handlers={PLAIN: {"limits": limits}, ONCE: {"limits": limits, "check": CheckTerms(settle_s=3.0)}},
        nodes=1,
        returns=0.0,
    )


@pytest.mark.parametrize(
    ("action", "options", "is_claim_kept", "outcome"),
    [
        ("resume", {}, True, Outcome.DONE),
        ("cancel_expensive", {}, False, Outcome.CANCELLED),
        ("purge_tenant", {"tenant": PURGED_TENANT}, False, Outcome.CANCELLED),
        ("pause_tenant", {"tenant": HELD_TENANT}, False, Outcome.DONE),
        ("resume", {"expires_s": ACTS_S - 0.3}, False, Outcome.DEAD),
        ("drain", {}, False, Outcome.DONE),
        ("restart", {}, False, Outcome.DONE),
    ],
)
def test_a_checked_retry_waits_for_its_limit_only_while_it_can_run(action, options, is_claim_kept, outcome) -> None:
    with simulated(history(action, **options)) as world:
        world.begin()
        world.run_until(ACTS_S - 0.1)
        node, claims = world.nodes["n0"], world.ledger.machine.claims
        assert (node.life.state(1), world.invariants.is_finished(2)) == (State.AWAITING_PERMIT, True)
        assert (ONCE, Cause.NAMED_LIMIT, 1) in [(name, why.cause, n) for name, why, n in node.reasons]
        attempt = claims.get(1).attempt
        world.run_until(ACTS_S + 1.0)
        claim = claims.get(1)
        assert (claim is not None and (claim.state, claim.attempt) == (ClaimState.HELD, attempt)) == is_claim_kept
        assert bool(world.ledger.permits.usage("3600:limit:calls").line) == is_claim_kept
        world.drain()
        assert world.ledger.machine.executed.outcome(1) is outcome
        assert world.invariants.effects[1] == (outcome is Outcome.DONE)
