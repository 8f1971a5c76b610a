"""Keeps a running executor in step with its handler code as that code is loaded, replaced and unloaded.

Each version of a source has its own runners.

`SourceChanges` passes each event to `SourceVersions`, which decides which versions are active. `_synchronize` then
applies that decision:

- The handler table gets the handlers of the active versions.
- Each queue moves to the source that now provides its handler.
- If no source provides the handler any more, its queued tasks end as UNKNOWN_HANDLER. The cluster treats such tasks as
  never started, so a node that still has the handler can run them.
- Runners of an obsolete version finish their tasks and exit.

It also watches the pools of a starting version, and reports to `SourceVersions` whether their workers have started.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from quorate.executor.engine.handler_table import HandlerTable
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.engine.source_versions import SourceStatistics, SourceVersions
from quorate.executor.errors import HandlerError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.source import Source
from quorate.executor.running.submission import SubmittedFunction
from quorate.executor.scheduling.capacity_view import FAILED_STARTS_MAX
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.values.task import Status

SWEEP_S = 0.05  # interval between searches for queued tasks of removed handlers


class SourceChanges:
    """Applies changes of sources. Used only by the thread of the executor's main loop.

    Args:
        _guarantee: The delivery guarantee for handlers that declare none.
        _is_up: Returns whether the executor has finished starting.
    """

    def __init__(
        self,
        versions: SourceVersions,
        table: HandlerTable,
        scheduler: Scheduler,
        outcomes: OutcomeTracker,
        guarantee: Guarantee,
        is_up: Callable[[], bool],
    ) -> None:
        self._versions = versions
        self._table = table
        self._scheduler = scheduler
        self._outcomes = outcomes
        self._guarantee = guarantee
        self._is_up = is_up
        # For each starting version, the workers that could not start before it either, and so cause no rollback.
        self._starting: dict[Source, set[str]] = {}
        self._removed: set[str] = set()  # names of removed handlers
        self._swept_at_s = 0.0  # when `_end_orphaned_tasks` last ran

    def add(self, source: Source, now: float, *, trial: bool = True) -> None:
        """Add a source, or a new version of one. With `trial`, the version is rolled back if its first runs fail."""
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
        self._versions.demote(source.name)  # other sources now take precedence for its handler names
        self._synchronize(now)

    def set_has_workers(self, source: Source, now: float, *, has_workers: bool) -> None:
        """Record whether any remote worker takes a source's tasks. While none does, other sources take precedence."""
        if self._versions.set_has_workers(source.name, has_workers=has_workers):
            self._synchronize(now)

    def loaded(self, source: Source, declared: Sequence[Handler], now: float) -> None:
        """Record that a runner has loaded a source. Reject it if a handler cannot meet the default guarantee."""
        if self._versions.has_loaded(source, declared):
            return
        try:
            if self._is_up():  # the initial handlers are validated by the program that starts the executor
                for handler in declared:
                    # Raises if the handler would be exactly-once, but has no check to detect an earlier run's effect.
                    handler.promises(default=self._guarantee)
        except HandlerError as error:
            why = f"the default guarantee is '{self._guarantee}', but {error}"
            self._versions.failed(source, why)
        else:
            self._versions.loaded(source, declared, now, is_starting=not source.is_remote)
            if source not in self._starting and source in self._versions.starting():
                pools = (pool for pool in self._scheduler.pools.values() if pool.source.name == source.name)
                self._starting[source] = {_workers(pool) for pool in pools if pool.source != source and _error(pool)}
        self._synchronize(now)

    def failed(self, source: Source, why: str, now: float) -> None:
        """Record that a runner could not start or could not load the source."""
        self._versions.failed(source, why)
        self._synchronize(now)

    def turn(self, now: float) -> None:
        """Report recent starts and runs to `SourceVersions`, which may then accept a new version or roll it back.

        The main loop calls this once per iteration.
        """
        if self._starting:
            self._report_starts(now)
        if self._removed and now - self._swept_at_s >= SWEEP_S:
            self._end_orphaned_tasks(now)
        # Failed runs are always reported. Successful runs matter (`needs_successes`) only while a new version is on
        # trial or a handler's latest run has failed, so usually there is nothing to do.
        if not (self._outcomes.reports or self._outcomes.needs_successes):
            return
        reports, self._outcomes.reports = self._outcomes.reports, []
        for source, succeeded, failed in reports:
            self._versions.ran(source, succeeded, failed)
        self._versions.tick(now)
        self._outcomes.needs_successes = self._versions.needs_successes
        if self._versions.obsolete:  # a trial has ended
            self._synchronize(now)
        while self._versions.proven:
            self._scheduler.proven(self._versions.proven.pop(), now)

    def statistics(self) -> list[SourceStatistics]:
        """Return the status of every source, with the errors of its workers that cannot start."""
        with_slots = {pool.source for pool in self._scheduler.pools.values() if pool.slots}
        return [
            replace(
                each,
                start_errors=tuple(filter(None, map(_error, self._pools(each.source)))),
                is_disconnected=each.source.is_remote and each.source not in with_slots,
            )
            for each in self._versions.statistics(self._table.handlers)
        ]

    def _pools(self, source: Source) -> list[Pool]:
        """Return the pools for which the executor starts workers of this version."""
        pools = () if source.is_remote else self._scheduler.pools.values()
        return [pool for pool in pools if pool.is_wanted and not pool.is_leaving and pool.source == source]

    def _report_starts(self, now: float) -> None:
        """Report each starting version whose pools have all started a worker, or of which one has failed to."""
        starting = self._versions.starting()
        self._starting = {source: names for source, names in self._starting.items() if source in starting}
        for source, failed_before in self._starting.items():
            unstarted = [pool for pool in self._pools(source) if not pool.has_started]
            errors = [_error(pool) for pool in unstarted if pool.failed_starts and _workers(pool) not in failed_before]
            if (errors and self._versions.can_roll_back(source)) or all(pool.failed_starts for pool in unstarted):
                self._versions.started(source, now, "; ".join(errors))
                self._synchronize(now)

    def _end_orphaned_tasks(self, now: float) -> None:
        """End the queued tasks of removed handlers. This is repeated, because a dying runner can requeue more."""
        self._swept_at_s = now
        for task in self._scheduler.backlog.take(self._removed):
            self._outcomes.end(task, Status.UNKNOWN_HANDLER, f"handler {task.handler!r} was unloaded from this node")

    def _synchronize(self, now: float) -> None:
        """Update the handler table, the queues and the runners to match the active versions."""
        # Functions from `add_function` run in the first Python source. If there is none, an empty one is added here.
        function_source = self._versions.for_functions
        if self._table.functions and self._versions.add(function_source):
            self._scheduler.add(function_source)

        newly_removed = self._table.replace_all(self._versions.active_handlers(), function_source)
        self._removed.update(newly_removed)
        self._removed -= self._table.handlers_and_checks.keys()  # a handler that was removed earlier may be back

        self._versions.proven.clear()
        self._scheduler.reassign_queues(now, self._versions.unproven())
        self._end_orphaned_tasks(now)

        obsolete, self._versions.obsolete = self._versions.obsolete, []
        for source in obsolete:
            self._scheduler.drop(source, now)
        self._outcomes.needs_successes = self._versions.needs_successes


def _workers(pool: Pool) -> str:
    return f"the workers of handler {pool.handler!r}" if pool.handler else f"the {pool.form} workers"


def _error(pool: Pool) -> str:
    """Return why a pool has no worker, or "". A pool that has worked before must have failed repeatedly."""
    is_failing = pool.failed_starts >= (FAILED_STARTS_MAX if pool.has_started else 1) and not any(pool.ready())
    return f"{_workers(pool)} cannot start: {pool.failure}" if is_failing else ""
