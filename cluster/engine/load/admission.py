"""Admission control: refuse new tasks of a handler whose own backlog is too large.

A handler belongs to a *lane*, a class of tasks with similar cost such as `cpu-short`. The lane's *slots* are the number
of its tasks that can run concurrently. A submit is refused if this estimate exceeds the limit:

    backlog_s = the handler's unfinished tasks x its mean run time / the slots of its lane on all nodes

The numbers come from a snapshot of the cluster's backlog, which the caller passes to `update` periodically and which
excludes delayed tasks. The tasks that this node has admitted since then are added, so a burst is noticed immediately.

Each node also keeps an in-memory *index* of the unfinished tasks in its Kafka partitions. A handler that has filled an
index is refused regardless of the estimate. That is the only limit if its run time is unknown or its lane has no slots.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from quorate.cluster.engine.load.backlog_counts import ClusterBacklog, LaneBacklog
from quorate.cluster.values.log.queues import INDEX_BYTES_MAX
from quorate.cluster.values.task import Submitted

RETRY_AFTER_MIN_S = 1.0
RETRY_AFTER_FULL_INDEX_S = 30.0


class Admission:
    """Decides which submits to accept. `seen` is the latest snapshot. Not thread-safe."""

    def __init__(self) -> None:
        self.seen = ClusterBacklog()
        self._by_handler, self._by_lane = Counter[str](), Counter[str]()  # admitted since the latest snapshot
        self._expected: dict[str, int] = {}  # by handler: the previous snapshot plus the tasks admitted after it

    def update(self, cluster: ClusterBacklog) -> None:
        """Use a new snapshot of the cluster's backlog."""
        # The snapshot may miss the tasks that were just admitted. Until the next one, assume that they are unfinished.
        self._expected = {name: self.seen.tasks.get(name, 0) + count for name, count in self._by_handler.items()}
        self.seen, self._by_handler, self._by_lane = cluster, Counter(), Counter()

    def admit(self, handler: str, lane: str, count: int, max_backlog_s: float) -> Submitted | None:
        """Return None if `count` new tasks are accepted, and otherwise the answer that refuses them."""
        cluster = self.seen
        tasks = max(cluster.tasks.get(handler, 0), self._expected.get(handler, 0)) + self._by_handler[handler]
        slots = cluster.lanes[lane].slots if lane in cluster.lanes else 0
        backlog_s = tasks * cluster.run_s.get(handler, 0.0) / slots if slots else 0.0
        if backlog_s > max_backlog_s:
            why = f"{backlog_s:,.0f} s of work waiting, the limit is {max_backlog_s:,.0f} s"
            retry_after_s = max(backlog_s - max_backlog_s, RETRY_AFTER_MIN_S)
        elif handler in cluster.filling:
            why = f"a backlog that has pushed a node's index over its limit of {INDEX_BYTES_MAX >> 20} MiB"
            retry_after_s = RETRY_AFTER_FULL_INDEX_S
        else:
            self._by_handler[handler] += count
            self._by_lane[lane] += count
            return None
        error = f"handler '{handler}' in lane {lane} has {why}: submit again in {retry_after_s:,.0f} s"
        return Submitted(key=0, error=error, code="resource-exhausted", retry_after_s=retry_after_s)

    def backlog(self, lane: str) -> LaneBacklog:
        """Return a lane's backlog, including the tasks admitted since the latest snapshot."""
        cluster = self.seen.lanes.get(lane, LaneBacklog())
        return replace(cluster, records=cluster.records + self._by_lane[lane])
