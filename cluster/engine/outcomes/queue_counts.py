"""Counts each handler's waiting and running tasks, and determines why a queue is not moving.

The partition owners report the unfinished tasks, and every node reports the tasks that its workers are running. A task
that is unfinished, not running and not in doubt is waiting, whether it is in its queue, held or about to start.

A task is *in doubt* when an operator must decide whether it took effect. A *held* task is set aside because it is in
doubt or another node has claimed it. A *lane* is a class of tasks with similar cost, such as `cpu-short`. A *kind* is a
named subset of a handler's tasks.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import reduce

from quorate.cluster.engine.load.backlog_counts import ClusterBacklog, add_counts
from quorate.cluster.engine.members.node_news import NodeNews
from quorate.cluster.engine.tables.limit_commands import Kind
from quorate.cluster.engine.tables.limits import LimitsState
from quorate.cluster.values.log.queues import QueueCount
from quorate.cluster.values.views import QueuesView, QueueView

OTHERS = "(others)"  # the name for small queues that a node reported only as a sum
BUSY_AFTER_MS = 3000  # a younger queue may already have been served, because the nodes' reports are a second old


class QueueCounter:
    """Describes the queues from one count of the backlog.

    `nodes` are the reports behind `backlog`, and `lane_for(handler, kind)` returns the lane of such tasks.
    """

    def __init__(
        self,
        backlog: ClusterBacklog,
        nodes: Sequence[NodeNews],
        limits: LimitsState,
        lane_for: Callable[[str, str], str],
        now_ms: int,
    ) -> None:
        self._backlog, self._nodes, self._lane_for, self._now_ms = backlog, nodes, lane_for, now_ms
        self._paused, self._paused_lanes = limits.paused_handlers(), limits.paused_lanes()
        self._limits = {kind: limits.values(kind) for kind in (Kind.HANDLER, Kind.TOTAL, Kind.RATE, Kind.TENANT)}
        # By handler, the nodes that can run it. The list is empty if all nodes that have it are drained.
        self._workers: dict[str, list[NodeNews]] = {name: [] for node in nodes for name in node.handlers}
        for node in nodes:
            for name in node.handlers if node.lanes else ():  # a drained node reports no lanes
                self._workers[name].append(node)

    def view(self) -> QueuesView:
        counts: dict[str, list[QueueCount]] = {name: [] for name in self._workers}
        for one in self._backlog.counts:
            counts.setdefault(one.handler, []).append(one)
        return QueuesView(
            queues=tuple(self._queue(name, counts[name]) for name in sorted(counts)),
            is_complete=self._backlog.is_complete,
            counted_ms=self._backlog.counted_ms,
        )

    def _queue(self, handler: str, kinds: Sequence[QueueCount]) -> QueueView:
        total = reduce(add_counts, kinds, QueueCount(handler, "", "", 0, 0, 0, 0, 0))
        running = sum(node.running.get(handler, 0) for node in self._nodes)
        waiting = total.waiting + max(0, total.dispatched + total.held - total.in_doubt - running)
        reason, detail = self._reason(total, kinds, running) if handler and total.waiting else ("", "")
        return QueueView(
            handler=handler or OTHERS,
            waiting=waiting,
            running=running,
            in_doubt=total.in_doubt,
            since_ms=total.since_ms,
            reason=reason,
            detail=detail,
        )

    def _reason(self, total: QueueCount, kinds: Sequence[QueueCount], running: int) -> tuple[str, str]:
        """Return a code and a sentence for why a handler's tasks are waiting, or two empty strings."""
        handler = total.handler
        if handler in self._paused:
            return "paused", "the handler is paused"
        lanes = {self._lane_for(handler, one.kind) for one in kinds if one.waiting}
        if paused := sorted(lanes.intersection(self._paused_lanes)):
            return "paused", f"lane {paused[0]} is paused"
        if handler not in self._workers:
            return "no-worker", "no node has this handler"
        if not self._workers[handler]:
            return "no-worker", "every node that has this handler is drained"
        if total.ordered == total.waiting:
            return "order-key", "waiting for earlier tasks with the same order key"
        if limit := self._limit(handler, running):
            return limit
        if self._now_ms - total.since_ms >= BUSY_AFTER_MS:
            return "busy", f"waiting for a free worker in lane {', '.join(sorted(lanes))}"
        return "", ""

    def _limit(self, handler: str, running: int) -> tuple[str, str] | None:
        """Return the limit that allows the fewest running tasks, unless the handler is far from reaching it.

        `running` is a sample, so it is often somewhat below the limit that holds the handler back.
        """
        each_node, total, rate, tenant = (limits.get(handler, math.inf) for limits in self._limits.values())
        workers, run_s = self._workers[handler], self._backlog.run_s.get(handler)
        by_node = [min(each_node, node.max_running.get(handler, math.inf)) for node in workers]
        rate = min(rate, 60 * sum(node.max_rate.get(handler, math.inf) for node in workers))
        # For each limit: how many running tasks it allows, its code and its sentence.
        allowed = [
            (total, "concurrency-limit", f"at its concurrency limit of {total:,} in the cluster"),
            (sum(by_node), "concurrency-limit", f"at its concurrency limit of {max(by_node):,} per node"),
        ]
        if rate < math.inf:  # it keeps rate times run time tasks running (Little's law)
            # Without a measured run time, assume that the rate allows just about what is running.
            tasks = running + 0.5 if run_s is None else rate / 60 * run_s
            allowed.append((tasks, "rate-limit", f"at its rate limit of {rate:,.8g} per minute"))
        for tasks, reason, detail in (
            min(allowed),
            (tenant, "tenant-limit", f"at its concurrency limit of {tenant:,} per tenant"),
        ):
            if tasks < 2 * (running + 1):  # the handler runs at least about half of what the limit allows
                return reason, detail
        return None
