"""Runs one plan or seed of the scheduler simulation and returns its result."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, field

from tests.lanes.accounting import Violation
from tests.lanes.faults import inject
from tests.lanes.invariants import Invariants
from tests.lanes.mutants import MUTANTS
from tests.lanes.plan import Plan, draw_plan
from tests.lanes.world import World


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    seed: int
    name: str
    why: str | None
    at_s: float
    ended: dict[str, int]
    checks: Counter[str] = field(default_factory=Counter)
    cpu_s: float = 0.0

    @property
    def clean(self) -> bool:
        return self.why is None


def play(plan: Plan, *, mutant: str | None = None, trace: Callable[[str], None] | None = None) -> Result:
    invariants = Invariants()
    began_s = time.process_time()
    why: str | None = None
    with MUTANTS[mutant]() if mutant else nullcontext():
        world = World(plan, invariants, inject=inject, trace=trace)
        try:
            world.run()
        except Violation as error:
            why = str(error)
        except Exception as error:
            if trace is not None:
                raise
            why = f"the core raised {error!r}"
    return Result(
        seed=plan.seed,
        name=plan.name,
        why=why,
        at_s=world.now,
        ended={status.value: count for status, count in sorted(world.outcomes.items())},
        checks=invariants.counts,
        cpu_s=time.process_time() - began_s,
    )


def play_seed(seed: int, *, mutant: str | None = None, trace: Callable[[str], None] | None = None) -> Result:
    return play(draw_plan(seed), mutant=mutant, trace=trace)
