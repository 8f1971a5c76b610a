"""Applies what finished runs and other nodes have shown about a handler: its label, its adaptive limit and outages."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.executor.scheduling.backlog import SchedulerBacklog
from quorate.executor.scheduling.capacity_view import CapacityView
from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.lanes.handler_queue import HandlerQueue
from quorate.executor.scheduling.pools.upkeep import PoolUpkeep
from quorate.executor.scheduling.run_tally import RunTally
from quorate.executor.values.task import Form, Label, Sample


class Feedback:
    """Moves queues between lanes and adjusts their limits. `uses_admission` is that of the `Scheduler`."""

    def __init__(
        self,
        labels: Labels,
        backlog: SchedulerBacklog,
        upkeep: PoolUpkeep,
        view: CapacityView,
        tally: RunTally,
        log: DecisionLog,
    ) -> None:
        self._labels = labels
        self._backlog = backlog
        self._upkeep = upkeep
        self._view = view
        self._tally = tally
        self._log = log
        self.uses_admission = False
        self._changed_labels: dict[tuple[str, str], Label] = {}  # for `label_changes`, by handler and kind

    def measured(
        self, handler: str, kind: str, samples: Sequence[Sample], count: int, now: float, *, unsuccessful: int = 0
    ) -> None:
        """Record `count` finished runs, of which `samples` were measured, and update their queue's label and limit.

        `kind` is the kind that the runs belong to. `unsuccessful` of them failed or were interrupted.
        """
        self._tally.ran(handler, samples, count)
        changes = self._labels.observe(handler, kind, samples, count, now, unsuccessful=unsuccessful)
        self.apply_label_changes(changes, now)
        if count > unsuccessful and self._backlog.outages.call_succeeded(handler):
            self._outage_changed(handler, "full batches", "a call has succeeded", now)
        queue = self._backlog.find(handler, kind)
        if queue is None:
            return
        if queue.program_costs is not None:
            queue.program_costs.count_runs(count)
        if queue.is_unknown:  # too few of its runs had been measured, which may have changed now
            self._backlog.update_known(queue, now)
        if queue.form is not Form.PROCESS:
            self._upkeep.measured(self._backlog.pool_of(queue), samples, count)
            queue.limiter.succeeded(count - unsuccessful)
            self.adapt_limit(queue, now)

    def batch_failed(self, handler: str, now: float) -> None:
        """Record that a call with several tasks has failed as a whole.

        Backing off helps only if the caller keeps the backlog, so an outage needs admission control.
        """
        if self.uses_admission and self._backlog.outages.batch_failed(handler, now):
            self._outage_changed(handler, "single tasks with backoff", "several batches in a row have failed", now)

    def _outage_changed(self, handler: str, decision: str, why: str, now: float) -> None:
        self._log.note(now, f"calls of {handler}", decision, why)
        self._backlog.apply_outages(now)
        self._view.revision += 1

    def adapt_limit(self, queue: HandlerQueue, now: float) -> None:
        """Update a queue's adaptive limit. Only I/O-bound tasks in shared, local pools have one."""
        before = queue.limiter.limit
        pool = self._backlog.pool_of(queue)
        if queue.alone or pool.form is Form.PROCESS or pool.source.is_remote or pool.handler:
            return
        if (why := queue.limiter.update(now)) is not None:
            decision = f"concurrency {before or 'unlimited'} -> {queue.limiter.limit or 'unlimited'}"
            self._log.note(now, f"limit of {queue.handler}", decision, why)
            self._view.revision += 1
            self._backlog.unblock_handler(queue.handler, now)

    def set_peer_labels(self, labels: Sequence[Label], now: float) -> None:
        """Replace the labels that were received from other nodes."""
        self.apply_label_changes(self._labels.set_peer_labels(labels), now)
        self._view.revision += 1
        for queue in self._backlog.queues():
            self._backlog.update_known(queue, now)

    def label_changes(self) -> list[Label]:
        """Return the labels that have changed since the last call."""
        changes, self._changed_labels = self._changed_labels, {}
        return list(changes.values())

    def apply_label_changes(self, changes: Sequence[Label], now: float) -> None:
        """Move the affected queues to their new lanes, and keep the labels for `label_changes`."""
        for label in changes:
            self._changed_labels[label.handler, label.kind] = label
            self._backlog.relabel(label.handler, label.kind, now)
            self._view.revision += 1
            self._backlog.needs_staffing = True
