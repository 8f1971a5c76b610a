"""What follows from a change of sources: for handlers that can be called, for tasks that wait, for runners. A core.

`SourceVersions` knows which versions there are and whose handlers are in force; the rest of the executor is brought in line with it here.
Queues go to the runners of the source that has their handler now. What waits for a handler that is gone ends as UNKNOWN_HANDLER: another
node may have it. Runners of a version that is not needed any more finish what they have, and end.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorate.executor.engine.handler_table import HandlerTable
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.engine.source_versions import SourceVersions
from quorate.executor.errors import HandlerError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.source import Source
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.submission import SubmittedFunction
from quorate.executor.task import Status

SWEEP_S = 0.05


class SourceChanges:
    """Used by the owner thread only. `guarantee`: of handlers that declare none. Handlers that come when the executor `is_up` have to keep
    it; the program that starts the executor looks at those that were there before."""

    def __init__(
        self,
        versions: SourceVersions,
        table: HandlerTable,
        scheduler: Scheduler,
        outcomes: OutcomeTracker,
        guarantee: Guarantee,
        *,
        is_up: Callable[[], bool],
    ) -> None:
        self._versions, self._table = versions, table
        self._scheduler, self._outcomes = scheduler, outcomes
        self._guarantee, self._is_up = guarantee, is_up
        self._unproven: frozenset[str] = frozenset()
        self._gone: set[str] = set()  # handlers that were here
        self._swept_s = 0.0

    def add(self, source: Source, now: float) -> None:
        """A new source, or a new version of one."""
        if self._versions.add(source):
            self._scheduler.add(source)
            self._settle(now)

    def add_function(self, function: SubmittedFunction, now: float) -> None:
        """One that was submitted without a declaration."""
        self._table.add_function(function, self._versions.for_functions)
        self._settle(now)

    def disable(self, name: str, now: float) -> bool:
        is_there = self._versions.disable(name)
        self._settle(now)
        return is_there

    def emptied(self, source: Source, now: float) -> None:
        """The last runner of a remote source has left. Its tasks go to others that have its handlers, or wait for one to come."""
        self._versions.step_back(source.name)
        self._settle(now)

    def loaded(self, source: Source, declared: Sequence[Handler], now: float) -> None:
        try:
            for handler in declared if self._is_up() else ():
                handler.promises(default=self._guarantee)
        except HandlerError as error:
            why = f"the default guarantee is '{self._guarantee}', but {error}"
            self._versions.failed(source, why)
        else:
            self._versions.loaded(source, declared, now)
        self._settle(now)

    def failed(self, source: Source, why: str, now: float) -> None:
        self._versions.failed(source, why)
        self._settle(now)

    def turn(self, now: float) -> None:
        """After each turn of the thread: looks at how tasks ended, if that is of interest."""
        if self._gone and now - self._swept_s >= SWEEP_S:
            self._sweep(now)
        if not (self._outcomes.reports or self._outcomes.is_watching):
            return
        reports, self._outcomes.reports = self._outcomes.reports, []
        for report in reports:
            self._versions.ran(*report)
        self._versions.tick(now)
        self._outcomes.is_watching = self._versions.is_watching
        if self._versions.leaving or self._versions.unproven() != self._unproven:
            self._settle(now)

    def _sweep(self, now: float) -> None:
        """Ends what waits for handlers that are gone; a runner that dies returns more of it later."""
        self._swept_s = now
        for task in self._scheduler.backlog.take(self._gone) if self._gone else ():
            self._outcomes.end(task, Status.UNKNOWN_HANDLER, f"handler {task.handler!r} was unloaded from this node")

    def _settle(self, now: float) -> None:
        home = self._versions.for_functions
        if self._table.functions and self._versions.add(home):
            self._scheduler.add(home)
        self._gone.update(self._table.replace_all(self._versions.in_force(), home))
        self._gone -= self._table.callable.keys()
        self._unproven = self._versions.unproven()
        self._scheduler.settle(now, self._unproven)
        self._sweep(now)
        leaving, self._versions.leaving = self._versions.leaving, []
        for source in leaving:
            self._scheduler.drop(source, now)
        self._outcomes.is_watching = self._versions.is_watching
