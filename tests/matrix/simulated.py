"""Runs one cell of the failure matrix in the simulation of `tests/dispatch`. Seeds vary the timing of events."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from quorate.executor import CheckTerms, Guarantee
from tests.dispatch.invariants import Violation
from tests.dispatch.run import simulated
from tests.dispatch.scenario import PLAIN, Scenario, Submit, Trap
from tests.dispatch.world import END_S, World
from tests.matrix.cells import Cell, End, Ending, Fault
from tests.matrix.points import Course

KEY = 1
PAUSE_S = 8.0  # outlasts a session
LOOK_S = 0.1
ACTIONS = {
    Fault.WORKER_KILLED: "crash_worker",
    Fault.NODE_KILLED: "crash",
    Fault.NODE_PAUSED: "pause",
    Fault.LEADER_KILLED: "crash_leader",
    Fault.BROKER_KILLED: "crash_broker",
    Fault.ALL_KILLED: "crash_all",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Played:
    """The result of one seed. `ending` is None if the point was not reached; `broken` is a violated invariant."""

    seed: int
    ending: Ending | None
    settled_s: float = 0.0
    broken: str | None = None


def play(cell: Cell, seed: int, mutant: str | None = None, *, is_traced: bool = False) -> Played:
    with simulated(_scenario(cell, seed), mutant, is_traced=is_traced) as world:
        try:
            world.begin()
            while (end := _end(world)) is None and world.now < END_S:
                world.run_until(world.now + LOOK_S)
            ended_s = world.now
            world.drain()
            world.invariants.check_outcomes()
        except Violation as error:
            return Played(seed=seed, ending=None, broken=str(error))
    if end is None or len(world.sprung_s) < len(world.scenario.traps):
        return Played(seed=seed, ending=None)
    ending = Ending(end=end, effects=world.invariants.effects[KEY])
    return Played(seed=seed, ending=ending, settled_s=max(0.0, ended_s - world.sprung_s[-1]))


def _scenario(cell: Cell, seed: int) -> Scenario:
    course = cell.point.course
    task = Submit(
        PLAIN,
        at_s=0.3,
        run_s=3.0 if seed % 4 == 3 else 0.05,
        failures=int(course in (Course.RETRY, Course.DEAD)),
        has_result=course is Course.RESULT,
        unknown=float(course is Course.DOUBT),
        order=int(cell.guarantee is Guarantee.AT_LEAST_ONCE and seed % 2 == 0),  # an order key requires a claim
    )
    options: dict[str, Any] = {"guarantee": cell.guarantee}
    if cell.guarantee is Guarantee.EXACTLY_ONCE:
        options["check"] = CheckTerms(is_fencing=True)
    if course is Course.DEAD:
        options["retry"] = None
    first = [Trap("after-effect", "crash")] if course in (Course.RECOVERY, Course.DOUBT) else []
    return Scenario(
        seed=seed,
        submits=[task],
        handlers={PLAIN: options},
        traps=[*first, Trap(cell.point.name, ACTIONS[cell.fault])],
        nodes=2,
        partitions=1,
        slots=1,
        lag_s=(0.02, 0.02, 0.5)[seed % 3],
        absences_s=[PAUSE_S],
        returns=0.0,
    )


def _end(world: World) -> End | None:
    if KEY in world.operator.resolved or KEY in world.ledger.machine.claims.in_doubt():
        return End.IN_DOUBT
    outcome = world.ledger.machine.executed.outcome(KEY)
    return None if outcome is None else End(outcome.value)
