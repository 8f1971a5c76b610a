"""Runs one cell of the failure matrix in the task lifecycle simulation of `tests/claims`.

It wraps the simulation's methods to inject the fault at the cell's point, and adds two faults: a broker outage and the
death of the leader. Different seeds vary the timing and order of events.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Any, Final

import pytest

from quorate.cluster.engine.life.claimed_task import Terms
from quorate.cluster.engine.life.events import CheckAnswered, RunsEnded, RunsSucceeded
from quorate.cluster.engine.life.fast_path_events import Ending as RunEnding
from quorate.consensus import Outcome
from quorate.executor import Guarantee
from quorate.executor.checks import Answer
from tests.claims.checkers import Violation
from tests.claims.kafka import Stored
from tests.claims.node import SimNode
from tests.claims.plan import FATES, FAULT_MIXES, FaultKind, Plan
from tests.claims.reader import Reader
from tests.claims.runners import Runners, SimRun
from tests.claims.world import World
from tests.matrix.cells import Cell, End, Ending, Fault
from tests.matrix.points import Course
from tests.matrix.sites import KEY, SITES, Site

PAUSE_S = 25.0  # more than twice a lease
BROKER_DOWN_S = (3.0, 12.0)
LEADERLESS_S = (0.5, 3.0)
AGAIN_S = 7.0  # until a client retries at another node, or another node reads the delay tiers
SUCCEEDS, FAILS = (1, 0, 0, 0), (0, 1, 0, 0)  # weights of `FATES`
KILLS_FIRST = (Course.RECOVERY, Course.DOUBT)
FAILS_FIRST = (Course.RETRY, Course.DEAD)
WATCHED: Final[dict[type, tuple[str, ...]]] = {
    World: ("_submit", "put"),
    Reader: ("read", "fetch", "commit"),
    SimNode: ("handle", "carry_out", "ask", "store"),
    Runners: ("start", "effect", "check", "report"),
}
assert len(SUCCEEDS) == len(FATES[0])


@dataclass(frozen=True, slots=True, kw_only=True)
class Played:
    """The result of one seed. `ending` is None if the point was not reached; `broken` is a violated invariant."""

    seed: int
    ending: Ending | None
    settled_s: float = 0.0
    broken: str | None = None


def play(cell: Cell, seed: int, trace: Callable[[str], None] | None = None) -> Played:
    history = _History(cell, seed, trace)
    try:
        history.run()
    except Violation as error:
        return Played(seed=seed, ending=None, broken=str(error))
    if history.injected_at is None:
        return Played(seed=seed, ending=None)
    ended_at = history.world.now if history.ended_at is None else history.ended_at
    return Played(seed=seed, ending=history.ending(), settled_s=max(0.0, ended_at - history.injected_at))


def play_many(cell: Cell, seeds: Iterable[int]) -> list[Played]:
    return [play(cell, seed) for seed in seeds]


def plan_of(cell: Cell, seed: int) -> Plan:
    is_claimed = seed % 2 == 0 or cell.guarantee is not Guarantee.AT_LEAST_ONCE
    terms = Terms(guarantee=cell.guarantee)
    return Plan(
        seed=seed,
        terms={KEY: terms},
        blind=frozenset({KEY} if cell.point.course is Course.DOUBT else ()),
        unsure=0.0,
        window=500 if is_claimed else 0,
        partitions=1,
        slow_s=(0.05, 0.05, 0.5)[seed % 3],
        queue_s=0.05,
        long_s=2.0,
        fates=FAILS if cell.point.course in FAILS_FIRST else SUCCEEDS,
        fault_every_s=1e9,
        sudden=0.0,
        fault_weights=FAULT_MIXES[0][0],
        lasts_s=(PAUSE_S,),
        submits_s=0.0,
        at_step=(0, FaultKind.KILL),  # there is no step 0, so the plan injects no fault itself
    )


class _History:
    def __init__(self, cell: Cell, seed: int, trace: Callable[[str], None] | None) -> None:
        self.cell, self.course = cell, cell.point.course
        self.world = World(plan_of(cell, seed), trace=trace)
        self.injected_at: float | None = None
        self.ended_at: float | None = None  # when the task was first seen to have ended or to be in doubt
        self.is_first_killed = False
        self._site = SITES[cell.point.name]
        self._failing: set[SimRun] = set()
        self._broker_until = self._leaderless_until = 0.0

    def run(self) -> None:
        with pytest.MonkeyPatch.context() as patch:
            for owner, names in WATCHED.items():
                for name in names:
                    patch.setattr(owner, name, self._watched(name.strip("_"), owner.__dict__[name]))
            self.world.run()

    def ending(self) -> Ending:
        outcome = self.world.ledger.machine.executed.outcome(KEY)
        ends = {Outcome.DONE: End.DONE, Outcome.DEAD: End.DEAD, Outcome.ABANDONED: End.ABANDONED}
        end = End.IN_DOUBT if self.world.ledger.covered["in doubt"] else ends[outcome or Outcome.DONE]
        return Ending(end=end, effects=self.world.witness.effects[KEY])

    def _watched(self, name: str, before: Callable[..., Any]) -> Callable[..., Any]:
        watch = getattr(self, f"_{name}")

        def watched(owner: Any, *arguments: Any) -> Any:
            return watch(lambda: before(owner, *arguments), owner, *arguments)

        return watched

    # -- the point and the fault

    def _at(self, site: Site, node: SimNode, do: Callable[[], None], *about: Any) -> None:
        """Take a node's step, and inject the fault before or after it if this is the cell's point."""
        if site == self._site.site and not self._site.is_after and self._site.fits(node, *about):
            self._inject(node)
        if node.paused_until > self.world.now:
            self.world.schedule(do, node.paused_until, node=node)
        elif node.is_alive:
            do()
            if site == self._site.site and self._site.is_after and self._site.fits(node, *about):
                self._inject(node)

    def _inject(self, node: SimNode) -> None:
        is_early = self.course in KILLS_FIRST and not self.is_first_killed
        if self.injected_at is not None or is_early or not node.is_alive:
            return
        world, rng = self.world, self.world.rng
        self.injected_at = world.now
        world.trace(f"{node} is at {self.cell.point.name}: {self.cell.fault.value}")
        match self.cell.fault:
            case Fault.WORKER_KILLED:
                run = node.runners.runs.get(KEY)
                if run is not None and run.has_begun:
                    node.runners.end(run, RunEnding.DIED)
            case Fault.NODE_KILLED:
                world.faults.kill(node)
            case Fault.NODE_PAUSED:
                world.faults.inject(node, FaultKind.PAUSE, PAUSE_S)
            case Fault.LEADER_KILLED:
                self._leaderless_until = world.now + rng.uniform(*LEADERLESS_S)
                world.renewed.update(dict.fromkeys(world.renewed, self._leaderless_until))
                world.faults.kill(rng.choice([each for each in world.nodes if each is not node]))
            case Fault.BROKER_KILLED:
                self._broker_until = world.now + rng.uniform(*BROKER_DOWN_S)
                if rng.random() < 0.5:  # the outage was long enough for all nodes to be expelled
                    world.schedule(self._forget_members, self._broker_until)
            case Fault.ALL_KILLED:
                for each in list(world.nodes):
                    world.faults.kill(each)

    def _forget_members(self) -> None:
        for node in self.world.nodes:
            self.world.faults.expel(node)

    # -- wrappers of the methods in WATCHED; `do` calls the original

    def _submit(self, do: Callable[[], None], world: World, key: int, at: float) -> None:
        """Submit through a node. If the fault hits that node, the client retries elsewhere with the same key."""
        site = self._site.site
        if site not in (Site.TAKEN, Site.ACKNOWLEDGED):
            do()
            return
        if site is Site.ACKNOWLEDGED:
            do()
        world.kafka.waiting += 1

        def again() -> None:
            world.kafka.waiting -= 1
            world.put(Stored(key=key))

        def taken() -> None:
            self._inject(world.nodes[0])
            world.schedule(again, world.now + AGAIN_S)

        world.schedule(taken, at + 1.0)

    def _put(self, do: Callable[[], None], world: World, stored: Stored) -> None:
        if self._broker_until > world.now:
            self._later(do, self._broker_until)
        elif self._site.site is Site.DELAYER and stored.after and self.injected_at is None:
            if self._site.is_after:
                do()
            self._inject(next(node for node in world.nodes if node.is_alive))
            self._later(do, world.now + AGAIN_S)
        else:
            do()

    def _later(self, do: Callable[[], None], at: float) -> None:
        self.world.kafka.waiting += 1

        def now() -> None:
            self.world.kafka.waiting -= 1
            do()

        self.world.schedule(now, at)

    def _read(self, do: Callable[[], None], reader: Reader, *about: Any) -> None:
        self._at(Site.READ, reader.node, do)

    def _fetch(self, do: Callable[[], None], reader: Reader, *_: Any) -> None:
        if self._broker_until > self.world.now:
            self.world.schedule(do, self._broker_until, node=reader.node)
        else:
            do()

    def _commit(self, do: Callable[[], None], reader: Reader) -> None:
        if self._broker_until <= self.world.now:
            self._at(Site.COMMIT, reader.node, do)

    def _handle(self, do: Callable[[], None], node: SimNode, event: object) -> None:
        ledger = self.world.ledger
        if self.ended_at is None and (KEY in ledger.machine.executed or ledger.covered["in doubt"]):
            self.ended_at = self.world.now
        self._at(Site.EVENT, node, do, event)

    def _carry_out(self, do: Callable[[], None], node: SimNode, instruction: object) -> None:
        self._at(Site.INSTRUCTION, node, do, instruction)

    def _ask(self, do: Callable[[], None], node: SimNode, *_: Any) -> None:
        if self._leaderless_until > self.world.now:
            self.world.schedule(do, self._leaderless_until, node=node)
        else:
            do()

    def _store(self, do: Callable[[], None], node: SimNode, key: int, put: Callable[[], None]) -> None:
        if self._broker_until <= self.world.now:
            do()
            return
        if self.world.rng.random() < 0.5:  # the broker stored the record but died before acknowledging it
            put()
        self.world.schedule(do, self._broker_until, node=node)

    def _start(self, do: Callable[[], None], runners: Runners, run: SimRun) -> None:
        is_first = not self.world.witness.starts[KEY]
        if self.course in FAILS_FIRST and not is_first:
            self.world.plan = replace(self.world.plan, fates=SUCCEEDS)
        do()
        if run.has_begun:
            if self.world.plan.fates == FAILS:
                self._failing.add(run)
            self._at(Site.BEGUN, runners.node, _nothing)

    def _effect(self, do: Callable[[], None], runners: Runners, run: SimRun) -> None:
        if run in self._failing or run.is_over or run.had_effect:
            return
        if self._site.site is Site.EFFECT and not self._site.is_after:
            self._inject(runners.node)
        do()
        if not run.had_effect:
            return
        if self._site.site is Site.EFFECT:
            self._inject(runners.node)
        if self.course in KILLS_FIRST and not self.is_first_killed:
            self.is_first_killed = True
            self.world.faults.kill(runners.node)

    def _check(self, do: Callable[[], None], runners: Runners, task: Any) -> None:
        node = runners.node
        if self._site.site is Site.CHECKED and self.injected_at is None:
            self._inject(node)
            if self.cell.fault is Fault.WORKER_KILLED and self.injected_at is not None:
                event = CheckAnswered(key=KEY, answer=Answer.UNKNOWN, why="its worker died")
                self.world.schedule(lambda: node.handle(event), node=node)
                return
        do()

    def _report(self, do: Callable[[], None], runners: Runners, run: SimRun, event: object) -> None:
        if self.course is Course.RESULT and isinstance(event, RunsSucceeded) and not event.results:
            runners.report(run, replace(event, results=[b"r"]))
        elif self.course is Course.DEAD and isinstance(event, RunsEnded) and event.endings[0].retry_after_s:
            runners.report(run, RunsEnded(endings=[event.endings[0]._replace(retry_after_s=None)]))
        else:
            do()


def _nothing() -> None:
    """Stand in for a step that was already taken."""
