"""A scheduler simulation with two handler sources, which are replaced and unloaded while tasks run."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from quorate.executor.handlers.source import PLAIN, Source
from quorate.executor.scheduling.pools.instructions import Instruction, Send, Start
from quorate.executor.values.task import Form, Task
from tests.lanes.accounting import Violation, check_counters
from tests.lanes.faults import inject
from tests.lanes.plan import Plan
from tests.lanes.runner import SimulatedRunner
from tests.lanes.world import Observer, World

OTHER = Source(name="other", parts=("other",))
ROLL_EVERY_S = 1.7  # an odd period, so that it coincides with all other events
UNLOAD_EVERY_S, UNLOADED_S = 4.3, 1.5


class RollingWorld(World):
    """Handlers alternate between two sources. `versions` has the current version of each.

    A new version takes over when its first runner is ready, and the old one is then dropped. `OTHER` is also unloaded
    now and then, as when an operator pauses it. Its tasks wait outside the executor until a new version is ready.
    """

    def __init__(self, plan: Plan, **others: Any) -> None:
        super().__init__(plan, SourceInvariants(), inject=inject, **others)
        self.loaded: dict[int, Source] = {}  # by runner
        self.versions = {PLAIN.name: PLAIN, OTHER.name: OTHER}
        self.rolled = self.unloads = 0
        self._orphans: dict[str, list[Task]] = {}  # by unloaded handler
        self._unloaded: set[Source] = set()
        self._greeted: set[str] = set()
        self.scheduler.add(OTHER)
        self._each(ROLL_EVERY_S, self._roll)
        self._each(UNLOAD_EVERY_S, self._unload)

    def _roll(self) -> None:
        name = self.rng.choice(list(self.versions))
        if self.now < self.plan.end_s and name in self._greeted and self.versions[name] not in self._unloaded:
            self._add_version(name)

    def _add_version(self, name: str) -> None:
        self.scheduler.add(replace(self.versions[name], version=f"{self.now:.3f}"))

    def _unload(self) -> None:
        names = [name for name, handler in self.handlers.items() if handler.source.name == OTHER.name]
        if not names or self.now >= self.plan.end_s:
            return
        self.unloads += 1
        for name in names:
            del self.handlers[name]
            self._orphans[name] = []
        self.scheduler.reassign_queues(self.now)
        for source in {pool.source: 0 for pool in self.scheduler.pools.values() if pool.source.name == OTHER.name}:
            self._unloaded.add(source)
            self.scheduler.drop(source, self.now)
        self.after(UNLOADED_S, lambda: self._add_version(OTHER.name))

    def _offer(self, tasks: list[Task]) -> None:
        for task in tasks:
            if task.handler in self._orphans:
                self._orphans[task.handler].append(task)
        super()._offer([task for task in tasks if task.handler not in self._orphans])

    def _turn(self) -> None:
        if self._orphans:
            self._offer(self.scheduler.backlog.take(self._orphans))
            for name in [name for name in self._orphans if name in self.handlers]:
                self._offer(self._orphans.pop(name))
        super()._turn()

    def _start(self, start: Start) -> None:
        self.loaded[start.runner] = start.source
        super()._start(start)

    def _hello(self, runner: SimulatedRunner) -> None:
        if runner.is_gone:
            return
        runner.is_ready = True
        source = self.loaded[runner.number]
        if source in self._unloaded:
            self.scheduler.ready(runner.number, self.now)
            return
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
            if source not in self._unloaded:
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
