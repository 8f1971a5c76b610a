"""Counts the cluster's backlog from the nodes' statuses, and passes it to admission control.

The backlog is the unfinished work, in estimated seconds. Admission control, in `Submits`, refuses new tasks when it is
too large. Every node broadcasts its status (`NodeNews`), but only the leader's has the number of delayed tasks. A lane
is a class of tasks with similar cost, such as `cpu-short`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from quorate.cluster.engine.load.backlog_counts import BacklogCounter, ClusterBacklog, NodeLoad
from quorate.cluster.engine.members.node_news import NodeNews
from quorate.cluster.engine.outcomes.queue_counts import QueueCounter
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.values.views import QueuesView


class Backlog:
    """The housekeeping thread calls `count`, and any thread may call `queues`.

    Args:
        submits: Receives each count.
        others: Knows the other nodes' handlers.
        local_handlers: This node's handlers.
        limits: The operators' limits and pauses.
        lane_for: Returns the current lane of a handler and kind.
        partition_count: Returns the number of partitions of the task topic, or 0 if it is unknown.
    """

    def __init__(
        self,
        submits: Submits,
        others: OtherNodes,
        *,
        local_handlers: Collection[str],
        limits: LimitsInForce,
        lane_for: Callable[[str, str], str],
        partition_count: Callable[[], int],
    ) -> None:
        self._submits, self._limits, self._lane_for, self._partition_count = submits, limits, lane_for, partition_count
        self._latest: tuple[ClusterBacklog, Sequence[NodeNews]] = ClusterBacklog(), ()
        self._counter = BacklogCounter(lane_for, lambda name: name in local_handlers or others.directory().has(name))
        # The last reported number of delayed tasks, and when it was seen. It is kept during a change of leader.
        self._delayed, self._delayed_at_ms = 0, 0

    def count(self, statuses: Sequence[NodeNews]) -> None:
        """Count the backlog in the statuses of all nodes, including this one, newest first."""
        now_ms = int(time.time() * 1000)
        if (delayed := next((one.delayed for one in statuses if one.delayed is not None), None)) is not None:
            self._delayed, self._delayed_at_ms = delayed, now_ms
        backlog = self._counter.count(
            [NodeLoad(one.index, one.lanes, one.run_s) for one in statuses],
            partitions=self._partition_count(),
            paused=self._limits.rules().paused,
            delayed=self._delayed,
            now_ms=now_ms,
        )
        self._submits.update_backlog(replace(backlog, complete_ms=min(backlog.complete_ms, self._delayed_at_ms)))
        self._latest = backlog, statuses

    def queues(self) -> QueuesView:
        """Return the waiting and running tasks by handler, as of the last `count`."""
        return QueueCounter(*self._latest, self._limits.state(), self._lane_for, int(time.time() * 1000)).view()
