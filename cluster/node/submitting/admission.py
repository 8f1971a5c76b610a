"""Admission control: refuse new tasks of a handler whose own backlog is too large.

A submit is refused if this estimate exceeds the limit:

    backlog_s = the handler's unfinished tasks x its mean run time / the slots of its lane on all nodes

The numbers come from a snapshot of the cluster's backlog, which the caller passes to `update` periodically and which
excludes delayed tasks and waiting dependents. The tasks that this node has admitted since then are added, so a burst is
noticed immediately.

A handler that has filled a node's index is refused regardless of the estimate. If the handler's run time is unknown or
its lane has no slots, there is no estimate, and only the index limit applies. That limit does not apply to the retry of a
dead task, because the tasks that fill the index may be waiting for it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from quorate.cluster.node.load.backlog_counts import ClusterBacklog, LaneBacklog
from quorate.cluster.values.log.queues import INDEX_BYTES_MAX
from quorate.cluster.values.task import Submitted

RETRY_AFTER_MIN_S = 1.0
RETRY_AFTER_FULL_INDEX_S = 30.0


class Admission:
    """Decides which submits to accept. `seen` is the latest snapshot. Not thread-safe."""

    def __init__(self) -> None:
        self.seen = ClusterBacklog()
        # The tasks admitted since the latest snapshot.
        self._admitted_by_handler = Counter[str]()
        self._admitted_by_lane = Counter[str]()
        self._min_tasks_by_handler: dict[str, int] = {}  # a floor for the snapshot's counts; see `update`

    def update(self, cluster: ClusterBacklog) -> None:
        """Use a new snapshot of the cluster's backlog."""
        # The new snapshot may miss the tasks that were just admitted. Until the next update, assume that their handler
        # has at least its count in the old snapshot plus those tasks.
        self._min_tasks_by_handler = {
            handler: self.seen.tasks.get(handler, 0) + admitted
            for handler, admitted in self._admitted_by_handler.items()
        }
        self.seen = cluster
        self._admitted_by_handler = Counter()
        self._admitted_by_lane = Counter()

    def admit(
        self, handler: str, lane: str, count: int, max_backlog_s: float, *, is_retry: bool = False
    ) -> Submitted | None:
        """Return None if `count` new tasks are accepted, and otherwise the answer that refuses them."""
        snapshot = self.seen
        tasks_at_snapshot = max(snapshot.tasks.get(handler, 0), self._min_tasks_by_handler.get(handler, 0))
        tasks = tasks_at_snapshot + self._admitted_by_handler[handler]
        slots = snapshot.lanes[lane].slots if lane in snapshot.lanes else 0
        backlog_s = tasks * snapshot.run_s.get(handler, 0.0) / slots if slots else 0.0
        if backlog_s > max_backlog_s:
            why = f"{backlog_s:,.0f} s of work waiting, the limit is {max_backlog_s:,.0f} s"
            retry_after_s = max(backlog_s - max_backlog_s, RETRY_AFTER_MIN_S)
        elif handler in snapshot.filling and not is_retry:
            why = f"a backlog that has pushed a node's index over its limit of {INDEX_BYTES_MAX >> 20} MiB"
            retry_after_s = RETRY_AFTER_FULL_INDEX_S
        else:
            self._admitted_by_handler[handler] += count
            self._admitted_by_lane[lane] += count
            return None
        error = f"handler '{handler}' in lane {lane} has {why}: submit again in {retry_after_s:,.0f} s"
        return Submitted(key=0, error=error, code="resource-exhausted", retry_after_s=retry_after_s)

    def backlog(self, lane: str) -> LaneBacklog:
        """Return a lane's backlog, including the tasks admitted since the latest snapshot."""
        at_snapshot = self.seen.lanes.get(lane, LaneBacklog())
        return replace(at_snapshot, records=at_snapshot.records + self._admitted_by_lane[lane])
