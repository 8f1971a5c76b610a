"""Applies the loading, replacing and unloading of handler sources to the handler table, queues and runners.

A *source* is a unit of handler code, such as a set of modules, a plugin or a jar, and has its own *runners* (worker
processes). A new version starts on *trial*: its handlers are *unproven* until they have succeeded once, and it is
rolled back if one keeps failing.

`SourceVersions` decides which versions and handlers are active, and this module updates the rest of the executor. A
queue moves to the source that now provides its handler. Queued tasks of a removed handler end as UNKNOWN_HANDLER,
because another node may have it. Runners of an obsolete version finish their tasks and exit.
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

SWEEP_S = 0.05  # interval between searches for queued tasks of removed handlers


class SourceChanges:
    """Applies changes of sources. Used only by the thread of the executor's main loop.

    `guarantee` is the delivery guarantee for handlers that declare none, and `is_up` returns whether the executor has
    finished starting. This class validates handlers against the guarantee only if they load after the start. The
    program that starts the executor validates the initial handlers.
    """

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
        self._removed: set[str] = set()  # names of removed handlers
        self._swept_at_s = 0.0

    def add(self, source: Source, now: float, *, trial: bool = True) -> None:
        """Add a source, or a new version of a source. Without `trial`, failing runs do not roll the version back."""
        if self._versions.add(source, trial=trial):
            self._scheduler.add(source)
            self._synchronize(now)

    def add_function(self, function: SubmittedFunction, now: float) -> None:
        """Add a function that was passed to `Executor.submit` and is not a loaded handler."""
        self._table.add_function(function, self._versions.for_functions)
        self._synchronize(now)

    def disable(self, name: str, now: float) -> bool:
        """Unload a source. Return `False` if it is unknown or already disabled."""
        was_enabled = self._versions.disable(name)
        self._synchronize(now)
        return was_enabled

    def last_runner_left(self, source: Source, now: float) -> None:
        """Handle the loss of a remote source's last runner. Its tasks move to other sources if possible, or wait."""
        self._versions.demote(source.name)
        self._synchronize(now)

    def loaded(self, source: Source, declared: Sequence[Handler], now: float) -> None:
        """Record that a runner has loaded a source. Reject it if a handler cannot meet the default guarantee."""
        try:
            for handler in declared if self._is_up() else ():
                handler.promises(default=self._guarantee)  # raises if the handler would be exactly-once without a check
        except HandlerError as error:
            why = f"the default guarantee is '{self._guarantee}', but {error}"
            self._versions.failed(source, why)
        else:
            self._versions.loaded(source, declared, now)
        self._synchronize(now)

    def failed(self, source: Source, why: str, now: float) -> None:
        """Record that a runner could not start or could not load the source."""
        self._versions.failed(source, why)
        self._synchronize(now)

    def turn(self, now: float) -> None:
        """Pass recent successes and failures to `SourceVersions`, and apply its decisions.

        The main loop calls this once per iteration.
        """
        if self._removed and now - self._swept_at_s >= SWEEP_S:
            self._end_orphaned_tasks(now)
        # `needs_successes` is set during a trial, and while any handler's latest run has failed.
        if not (self._outcomes.reports or self._outcomes.needs_successes):
            return
        reports, self._outcomes.reports = self._outcomes.reports, []
        for report in reports:
            self._versions.ran(*report)
        self._versions.tick(now)
        self._outcomes.needs_successes = self._versions.needs_successes
        if self._versions.obsolete or self._versions.unproven() != self._unproven:
            self._synchronize(now)

    def _end_orphaned_tasks(self, now: float) -> None:
        """End the queued tasks of removed handlers. This is repeated, because a dying runner can requeue more."""
        self._swept_at_s = now
        for task in self._scheduler.backlog.take(self._removed) if self._removed else ():
            self._outcomes.end(task, Status.UNKNOWN_HANDLER, f"handler {task.handler!r} was unloaded from this node")

    def _synchronize(self, now: float) -> None:
        """Update the handler table, the queues and the runners to match the active versions."""
        # Submitted functions need a Python source to run in, so add an empty one if there is none.
        function_source = self._versions.for_functions
        if self._table.functions and self._versions.add(function_source):
            self._scheduler.add(function_source)
        self._removed.update(self._table.replace_all(self._versions.active_handlers(), function_source))
        self._removed -= self._table.handlers_and_checks.keys()
        self._unproven = self._versions.unproven()
        self._scheduler.reassign_queues(now, self._unproven)
        self._end_orphaned_tasks(now)
        obsolete, self._versions.obsolete = self._versions.obsolete, []
        for source in obsolete:
            self._scheduler.drop(source, now)
        self._outcomes.needs_successes = self._versions.needs_successes
