"""Counts the cluster's unfinished tasks, so that this node can refuse new ones when the backlog is too large.

No node sees the whole backlog. Each one regularly broadcasts a status (`NodeNews`) with the unfinished tasks in its own
Kafka partitions. The Raft leader's status also has the number of delayed tasks. `BacklogTracker` adds up these statuses and
passes the result to `Submits`, which accepts or refuses new tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import chain

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.load.backlog_counts import BacklogCounter, ClusterBacklog, NodeLoad
from quorate.cluster.node.members.node_news import NodeNews
from quorate.cluster.node.members.worker_catalog import WorkerCatalog
from quorate.cluster.node.queues.queue_counts import QueueCounter, WorkerHandlers
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.values.views import QueuesView
from quorate.cluster.values.workers.handler_patterns import ANY_TASK, HandlerNames


class BacklogTracker:
    """This node's latest count of the cluster's backlog.

    The housekeeping thread calls `count`, and any thread may call `queues`.

    Args:
        context: The parts that the whole node shares.
        routes: Receives each count.
        catalog: Has the handlers of the workers.
        partition_count: Returns the number of partitions of the task topic, or 0 if it is unknown.
    """

    def __init__(
        self, context: NodeContext, routes: Routes, catalog: WorkerCatalog, partition_count: Callable[[], int]
    ) -> None:
        self._catalog = catalog
        self._labels = context.labels
        self._routes = routes
        self._limits = context.limits
        self._partition_count = partition_count
        # The last count and its statuses share one attribute, so that another thread always reads a matching pair.
        self._latest: tuple[ClusterBacklog, Sequence[NodeNews]] = ClusterBacklog(), ()
        local, others = context.executor.handlers, context.others.directory
        self._counter = BacklogCounter(context.labels.lane_for, lambda name: name in local or others().knows(name))
        # The last reported number of delayed tasks, and when it was seen. It is kept during a change of leader.
        self.delayed = 0
        self._delayed_at_ms = 0

    def count(self, statuses: Sequence[NodeNews]) -> None:
        """Count the backlog from the statuses of all nodes, including this one.

        `statuses` must be ordered newest first: if two of them report the same partition, the first one is used.
        """
        now_ms = wall_clock_ms()
        delayed = next((status.delayed for status in statuses if status.delayed is not None), None)
        if delayed is not None:
            self.delayed, self._delayed_at_ms = delayed, now_ms
        backlog = self._counter.count(
            [NodeLoad(summary=status.index, lanes=status.lanes, run_s=status.run_s) for status in statuses],
            partitions=self._partition_count(),
            paused=self._limits.rules().paused,
            delayed=self.delayed,
            now_ms=now_ms,
        )
        # The count is only as recent as the older of its two parts: the partitions and the delayed tasks.
        complete_ms = min(backlog.complete_ms, self._delayed_at_ms)
        self._routes.update_backlog(replace(backlog, complete_ms=complete_ms))
        self._latest = backlog, statuses

    def queues(self) -> QueuesView:
        """Return the waiting and running tasks by handler, as of the last `count`."""
        backlog, statuses = self._latest
        digests = {worker.manifest for status in statuses for worker in status.workers}
        connected = [each.handlers for digest, each in self._catalog.live.items() if digest.hex() in digests]
        declared = [name for name in self._catalog.directory.on_workers if not name.startswith(ANY_TASK)]
        workers = WorkerHandlers(declared, HandlerNames(chain(*connected)), self._labels.mean_s)
        return QueueCounter(backlog, statuses, wall_clock_ms(), workers).view()
