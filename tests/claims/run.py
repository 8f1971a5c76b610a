"""Runs one plan or seed of the task lifecycle simulation and returns its result."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, field

from quorate.executor import Guarantee
from tests.claims.checkers import Violation
from tests.claims.mutants import CANCELLATION_MUTANTS, MUTANTS, POISON_MUTANTS
from tests.claims.plan import FaultKind, Plan, cancelling_plan, draw_plan, harsh_plan, single_fault
from tests.claims.world import World

RAISED = "raised"


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    seed: int
    why: str | None
    actions: int
    steps: int
    checks: Counter[str] = field(default_factory=Counter)
    cpu_s: float = 0.0

    @property
    def clean(self) -> bool:
        return self.why is None


def play(plan: Plan, *, mutant: str | None = None, trace: Callable[[str], None] | None = None) -> Result:
    began_s = time.process_time()
    why: str | None = None
    with (MUTANTS | CANCELLATION_MUTANTS | POISON_MUTANTS)[mutant]() if mutant else nullcontext():
        world = World(plan, trace=trace, is_mutant=mutant is not None)
        try:
            world.run()
        except Violation as error:
            why = str(error)
        except Exception as error:
            if trace is not None:
                raise
            why = f"{RAISED} {error!r}"
    return Result(
        seed=plan.seed,
        why=why,
        actions=world.actions,
        steps=world.steps,
        checks=world.witness.checks + world.ledger.covered,
        cpu_s=time.process_time() - began_s,
    )


def play_seed(
    seed: int,
    *,
    mutant: str | None = None,
    is_harsh: bool = False,
    is_cancelling: bool = False,
    trace: Callable[[str], None] | None = None,
) -> Result:
    draw = cancelling_plan if is_cancelling else harsh_plan if is_harsh else draw_plan
    return play(draw(seed), mutant=mutant, trace=trace)


def every_step(seed: int, guarantee: Guarantee, fault_kind: FaultKind) -> list[Result]:
    """Run one short history repeatedly, with the fault before each of its steps in turn."""
    undisturbed = play(single_fault(seed, guarantee, 0, fault_kind))
    return [play(single_fault(seed, guarantee, step, fault_kind)) for step in range(1, undisturbed.steps + 1)]
