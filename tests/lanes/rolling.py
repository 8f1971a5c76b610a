"""A scheduler simulation with two handler sources, whose versions are replaced while tasks run."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from quorate.executor.handlers.source import PLAIN, Source
from quorate.executor.scheduling.pools.instructions import Instruction, Send, Start
from quorate.executor.values.task import Form
from tests.lanes.accounting import Violation, check_counters
from tests.lanes.faults import inject
from tests.lanes.plan import Plan
from tests.lanes.runner import SimulatedRunner
from tests.lanes.world import Observer, World

OTHER = Source(name="other", parts=("other",))
ROLL_EVERY_S = 1.7  # an odd period, so that it coincides with all other events


class RollingWorld(World):
    """Handlers alternate between two sources. `versions` has the current version of each.

    A new version takes over when its first runner is ready, and the old one is then dropped.
    """

    def __init__(self, plan: Plan, **others: Any) -> None:
        super().__init__(plan, SourceInvariants(), inject=inject, **others)
        self.loaded: dict[int, Source] = {}  # by runner
        self.versions = {PLAIN.name: PLAIN, OTHER.name: OTHER}
        self.rolled = 0
        self._greeted: set[str] = set()
        self.scheduler.add(OTHER)
        self._each(ROLL_EVERY_S, self._roll)

    def _roll(self) -> None:
        name = self.rng.choice(list(self.versions))
        if self.now < self.plan.end_s and name in self._greeted:
            self.scheduler.add(replace(self.versions[name], version=f"{self.now:.3f}"))

    def _start(self, start: Start) -> None:
        self.loaded[start.runner] = start.source
        super()._start(start)

    def _hello(self, runner: SimulatedRunner) -> None:
        if runner.is_gone:
            return
        runner.is_ready = True
        source = self.loaded[runner.number]
        former = self.versions[source.name]
        self._greeted.add(source.name)
        if float(source.version) > float(former.version) or source == former:
            self.versions[source.name] = source
            if len(self._greeted) == len(self.versions):
                self._declare()
        self.scheduler.ready(runner.number, self.now)
        if self.versions[source.name] is not former and source != former:
            self.rolled += 1
            self.scheduler.drop(former, self.now)

    def _declare(self) -> None:
        for at, (name, kind) in enumerate(self.plan.kinds.items()):
            source = self.versions[OTHER.name if at % 2 else PLAIN.name]
            self.handlers[name] = replace(kind.declared, source=source)


class SourceInvariants(Observer):
    """Checks the invariants that hold with any number of sources."""

    def instructed(self, world: World, instruction: Instruction) -> None:
        assert isinstance(world, RollingWorld)
        if isinstance(instruction, Send):
            loaded = world.loaded[instruction.runner]
            for task in instruction.tasks:
                if world.handlers[task.handler].source != loaded:
                    raise Violation(f"{world.now:.3f} s: a task of {task.handler} goes to a runner of {loaded}")

    def turned(self, world: World) -> None:
        for pool in world.scheduler.pools.values():
            check_counters(pool)
        processes = [pool for pool in world.scheduler.pools.values() if pool.form is Form.PROCESS]
        alive = sum(len(pool.alive()) for pool in processes)
        most = sum(pool.slots + pool.spares_max + 1 for pool in processes)
        if alive > most + 2 * (world.plan.workers + 7):
            raise Violation(f"{world.now:.3f} s: {alive} processes of {len(processes)} versions")

    def stuck(self, world: World) -> None:
        raise Violation(f"{len(world.open)} tasks wait for ever: {list(world.open.values())[:3]}")

    def over(self, world: World) -> None:
        left = [str(pool.source) for pool in world.scheduler.pools.values() if pool.is_leaving]
        if world.open or left:
            raise Violation(f"{len(world.open)} tasks never ended; versions that never left: {left}")
