"""Withdraws cancelled tasks from the executor, and reports to the ledger when that is done.

A cancellation starts as a numbered change to a table in the ledger. The change lists the keys to cancel as *unwanted*.
Every node stops those tasks and then sends a *report*, which acknowledges the change and names the tasks that had
already started. A node reports under its session. Once all sessions have reported, the tasks can no longer start
anywhere.

The reporter runs on the flow thread. The thread calls `refresh` at
the start of a turn, and `turn` after it has passed all of that turn's tasks to the executor. No task can therefore
start after its cancellation was reported.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple

from quorate.cluster.node.cancels.cancelled_tasks import CancelledTasks, CancelReport
from quorate.cluster.node.cancels.cancels_table import CancelRequest, CancelsState, CancelsTable, acknowledge
from quorate.cluster.node.cancels.recent_runs import RecentRuns
from quorate.cluster.node.interfaces import AnyExecutor, SessionLedger
from quorate.cluster.node.lifecycle.live_task import IN_EXECUTOR
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.consensus import Outcome
from quorate.executor import ExecutorStopped, Task

KILL_AFTER_S = 1.0  # lets the handler clean up first
REPORT_TIMEOUT_S = 5.0
RETRY_S = 0.5  # after a failed report

_log = logging.getLogger(__name__)


class _PendingReport(NamedTuple):
    session: int
    report: CancelReport
    future: Future[Any]


class CancelReporter:
    """Applies cancellations to the tasks in flight on this node.

    Args:
        table: The ledger's table of pending cancellations.
        ledger: This node's access to the ledger.
        executor: Runs this node's tasks.
        life: Tracks the tasks in flight.
        wake: Wakes the flow thread. The caller also does that when the table changes.
    """

    def __init__(
        self,
        table: CancelsTable,
        ledger: SessionLedger,
        executor: AnyExecutor,
        life: TaskLife,
        *,
        wake: Callable[[], None],
    ) -> None:
        self._table = table
        self._ledger = ledger
        self._executor = executor
        self._wake = wake
        self._life = life
        self._cancelled = CancelledTasks(self._has_unrecorded_run)
        self._recent_runs = RecentRuns()
        self._interrupted_earlier: set[int] = set()
        self._leased_until = 0.0  # as of this turn's snapshot
        self._pending: _PendingReport | None = None
        self._reported = (0, 0)  # the session, and the number of the newest cancellation that it has reported
        self._retry_at = 0.0
        self._state = CancelsState()  # this turn's snapshot of the table

    def adopt_interrupted(self, keys: Iterable[int]) -> None:
        """Take over the runs that a worker's earlier hosts have stopped. Call this before the first turn.

        Those hosts may not have reported the starts, so the first report names the tasks that are still unwanted.
        """
        self._interrupted_earlier = set(keys)

    def unwanted(self) -> Mapping[int, CancelRequest]:
        """Return the keys that are being cancelled, from this turn's snapshot."""
        return self._state.unwanted

    def refresh(self) -> bool:
        """Take a new snapshot of the cancellations, and return whether it has changed."""
        _, self._leased_until = self._ledger.lease()  # read first, so that the snapshot is at least as new
        before, self._state = self._state, self._table.state
        return self._state is not before

    def ended(self, keys: Sequence[int]) -> None:
        """Record that these tasks had started, in case any of them is being cancelled."""
        self._recent_runs.add(keys)
        if self._cancelled.is_open:
            for key in keys:
                self._cancelled.ended(key)

    def is_cancelled(self, key: int) -> bool:
        return key in self._state.unwanted or key in self._cancelled

    def split_cancelled(self, runs: list[Task]) -> tuple[list[Task], list[Task]]:
        """Split `runs` into the tasks that may start and the cancelled ones."""
        if not (self._state.unwanted or self._cancelled.is_open):
            return runs, []
        cancelled = [task for task in runs if self.is_cancelled(task.key)]
        return [task for task in runs if not self.is_cancelled(task.key)], cancelled

    def turn(self, now: float) -> None:
        """Withdraw or interrupt the cancelled tasks, and send a report if there is anything new."""
        if self._state.number:  # otherwise nothing was ever cancelled
            self._stop_and_report(now)
        self._interrupted_earlier.clear()  # later cancellations have not interrupted them
        if now < self._leased_until:
            self._recent_runs.forget_old(self._life.keys(), now)

    def _stop_and_report(self, now: float) -> None:
        to_stop = self._cancelled.update(self._state, self._in_flight, now)
        with suppress(ExecutorStopped):  # a stopped executor runs nothing and returns its tasks
            if to_stop.interrupt:
                self._executor.return_or_interrupt(to_stop.interrupt, kill_after_s=None)
            if to_stop.kill:  # forced cancellations: these tasks are killed if they ignore the interrupt
                self._executor.return_or_interrupt(to_stop.kill, kill_after_s=KILL_AFTER_S)
        self._finish_report(now)
        self._send_report(now)

    def _in_flight(self, keys: Iterable[int]) -> Mapping[int, bool]:
        """Return those of `keys` that are in flight here, each with True if the executor has it (running or queued)."""
        return {key: self._life.state(key) in IN_EXECUTOR for key in keys if key in self._life}

    def _has_unrecorded_run(self, key: int) -> bool:
        if key in self._interrupted_earlier:
            return True
        return key in self._recent_runs and self._ledger.outcome(key) is Outcome.CANCELLED

    def _finish_report(self, now: float) -> None:
        """Process the ledger's answer to the pending report, if it has arrived."""
        if self._pending is None or not self._pending.future.done():
            return
        session, report, future = self._pending
        self._pending = None
        if (error := future.exception()) is None:
            self._reported = max(self._reported, (session, report.number))
            self._cancelled.reported(report)
        else:
            self._retry_at = now + RETRY_S
            _log.debug("cancellations_not_reported why=%s", error)  # a missing quorum is reported elsewhere

    def _send_report(self, now: float) -> None:
        """Acknowledge the cancellations that were applied here, and name the tasks that had already started."""
        session = self._ledger.session
        if self._pending is not None or session is None or now < self._retry_at:
            return
        reported_session, _ = self._reported
        if session != reported_session:
            self._cancelled.renewed()  # a new session must report the started tasks again
        report = self._cancelled.report()
        if report.started or (session, report.number) > self._reported:
            command = acknowledge(session, report.number, report.started)
            future = self._ledger.command_future(command, timeout_s=REPORT_TIMEOUT_S)
            self._pending = _PendingReport(session, report, future)
            future.add_done_callback(lambda _: self._wake())
