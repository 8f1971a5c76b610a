"""The methods of `Executor` that report on its tasks, workers and decisions. They change nothing."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Mapping
from functools import partial

from quorate.executor.engine.intake import Intake
from quorate.executor.engine.owner_thread import OwnerThread
from quorate.executor.engine.source_versions import SourceStatistics
from quorate.executor.values.stats import ExecutorStatistics, HandlerRuns, RunningTask, TaskPlace
from quorate.executor.values.task import Label, Reason

REASONS_MAX = 500


class ReportCalls:
    """Base of `Executor`, which sets these attributes."""

    _intake: Intake
    _owner: OwnerThread

    @property
    def fork_server_pid(self) -> int | None:
        """Process ID of the fork server, which starts the worker processes, or `None` if it is not running."""
        return self._owner.supervisor.fork_server_pid

    zygote_pid = fork_server_pid  # alias for compatibility with 0.1

    @property
    def failure(self) -> str | None:
        """The error that has stopped this executor or kept it from starting, or `None`."""
        return self._owner.failure

    def labels(self) -> list[Label]:
        """Return the labels that this executor has learned from its own measurements."""
        return self._intake.call(self._owner.labels.labels)

    def reasons(self) -> list[Reason]:
        """Return up to 500 recent scheduling decisions with their reasons, oldest first."""
        return self._intake.call(self._owner.scheduler.reasons)[-REASONS_MAX:]

    def place(self, seq: int, handler: str, kind: str = "") -> TaskPlace:
        """Report whether an unfinished task is queued or running.

        Args:
            seq: The `seq` of a task that was offered and has not finished.
            handler: The task's handler.
            kind: The task's kind, as in `Task.kind`.

        Returns:
            The task's run time, process and lane, and its handler's concurrency. An unknown `seq` appears as queued.
        """
        return self._intake.call(lambda: self._owner.commands.place(seq, handler, kind))

    def use(self, handlers: Collection[str]) -> Mapping[str, tuple[int, int]]:
        """Count the queued and running tasks of some handlers, after applying all earlier `tune` calls.

        Args:
            handlers: Names of the handlers.

        Returns:
            A `(queued, running)` pair for each name.
        """
        return self._intake.call(partial(self._owner.commands.use, handlers))

    def longest(self, count: int) -> list[RunningTask]:
        """List the tasks that have been running for the longest time.

        Args:
            count: Maximum number of tasks.

        Returns:
            The key, handler, kind, lane and run time of each task, longest first.
        """
        return self._intake.call(lambda: self._owner.commands.longest(count))

    def report_running(self, receive: Callable[[list[RunningTask]], None]) -> None:
        """List all running tasks without waiting for the executor's thread.

        Args:
            receive: Called on that thread with the tasks, as `longest` returns them. It must not block.

        Raises:
            ExecutorStopped: The executor has stopped.
            ExecutorFull: Too many calls are pending.
        """
        self._intake.post(lambda: receive(self._owner.commands.longest(sys.maxsize)))

    def sources(self) -> list[SourceStatistics]:
        """Return the state, handlers and latest error of every source."""
        return self._intake.call(self._owner.sources.statistics)

    def runs(self) -> Mapping[str, HandlerRuns]:
        """Return run counts and timing histograms since the executor started, by handler name."""
        return self._intake.call(self._owner.scheduler.tally.counts)

    def statistics(self) -> ExecutorStatistics:
        """Return a snapshot of the lanes, handlers, runners and task counts."""
        return self._intake.call(self._owner.commands.statistics)
