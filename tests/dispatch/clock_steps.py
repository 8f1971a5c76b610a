"""Scenarios in which the nodes' wall clocks are wrong, and the mutants that they must catch."""

from __future__ import annotations

import random

from quorate.cluster.node.permits.rate_clock import RateClock
from quorate.executor import Limit
from tests.dispatch.limits import TOKENS
from tests.dispatch.mutant import Mutant
from tests.dispatch.scenario import PLAIN, Change, Scenario, Submit


def stepping(seed: int) -> Scenario:
    """Return five periods' worth of a rate, which must hold and be used to 85% while clocks step in both directions."""
    chance = random.Random(f"stepping {seed}")
    return Scenario(
        seed=seed,
        submits=[Submit(PLAIN, cost=6) for _ in range(50)],
        changes=[Change(chance.uniform(0.2, 3), "step_clock", chance.randrange(2)) for _ in range(4)],
        handlers={PLAIN: {"limits": [TOKENS]}},
        nodes=2,
        slots=6,
        returns=0.0,
        called_by_s=4 / 0.85,
    )


def restarted_behind(seed: int) -> Scenario:
    """Return a used-up rate, and nodes that restart with clocks a day behind. They must wait for one period only."""
    return Scenario(
        seed=seed,
        submits=[Submit(PLAIN) for _ in range(8)],
        changes=[Change(1.0, "reset_clocks"), Change(1.0, "crash_all")],
        handlers={PLAIN: {"limits": [Limit("few", rate=4, per="minute")]}},
        nodes=2,
        returns=0.0,
        called_by_s=70.0,
    )


CLOCK_MUTANTS = {
    "a-rate-follows-the-wall-clock": Mutant((RateClock, "at", lambda _, wall_ms: wall_ms), "limit exceeded", stepping),
    "a-new-process-trusts-its-clock": Mutant(
        (RateClock, "tick", lambda self, now, wall_ms, _, tick=RateClock.tick: tick(self, now, wall_ms, 0)),
        "limit exceeded",
        restarted_behind,
    ),
}
