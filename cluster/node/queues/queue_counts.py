"""Counts each handler's waiting and running tasks, and determines why a queue is not moving.

The owner of a Kafka partition knows which of its tasks are unfinished, but not which of them are running. Its
`QueueCount` has three groups:

- `waiting`: not yet passed to a node to run.
- `dispatched`: passed to a node, and either running or about to start.
- `held`: set aside because they are running elsewhere, or are in doubt.

Separately, every node reports how many tasks its workers are running. `QueueCounter` combines the two reports into a
`QueueView`, which shows every unfinished task as running, in doubt, or otherwise waiting. For example, with 10 tasks
waiting, 5 dispatched and 3 running, the view shows 12 waiting and 3 running.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from functools import reduce
from typing import NamedTuple

from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.load.backlog_counts import ClusterBacklog, add_counts
from quorate.cluster.node.load.work_left import work_left_s
from quorate.cluster.node.members.node_news import NodeNews
from quorate.cluster.values.log.queues import PAUSED_TENANT, QueueCount
from quorate.cluster.values.views import QueuesView, QueueView

OTHERS = "(others)"  # the name for small queues that a node reported only as a sum
# A queue is called busy only when its oldest task has waited this long. The nodes' reports are about a second old, so a
# task that has waited less may have started already.
BUSY_AFTER_MS = 3000


class _Reason(NamedTuple):
    """Why tasks wait: the `reason`, `detail` and `limit` of a `QueueView`."""

    code: str = ""
    detail: str = ""
    limit: str = ""


class QueueCounter:
    """Describes the queues from one count of the backlog.

    `nodes` are the reports from which `backlog` was counted. `lane_for` returns the lane of the tasks with a given
    handler and `kind` option.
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
        # The operators' limits, each by handler.
        self._node_limits = limits.values(Kind.HANDLER)
        self._cluster_limits = limits.values(Kind.TOTAL)
        self._rate_limits = limits.values(Kind.RATE)
        self._tenant_limits = limits.values(Kind.TENANT)
        self._named_limits = limits.values(Kind.LIMIT)
        self._limited = defaultdict[str, Counter[str]](Counter)  # the tasks that nodes hold back, by handler and limit
        for handler, limit, tasks in (count for node in nodes for count in node.index.limited):
            self._limited[handler][limit] += tasks
        # By handler, the nodes that can run it. The list is empty if all nodes that have it are drained.
        self._nodes_by_handler: dict[str, list[NodeNews]] = {name: [] for node in nodes for name in node.handlers}
        for node in nodes:
            if node.lanes:  # a drained node reports no lanes
                for name in node.handlers:
                    self._nodes_by_handler[name].append(node)

    def view(self) -> QueuesView:
        counts: dict[str, list[QueueCount]] = {name: [] for name in self._nodes_by_handler}
        for one in self._backlog.counts:
            counts.setdefault(one.handler, []).append(one)
        return QueuesView(
            queues=tuple(self._queue(name, counts[name]) for name in sorted(counts)),
            is_complete=self._backlog.is_complete,
            counted_ms=self._backlog.counted_ms,
        )

    def _queue(self, handler: str, kinds: Sequence[QueueCount]) -> QueueView:
        """Describe one handler's queue. `kinds` has one count per `kind` option. `handler` is "" for `OTHERS`."""
        empty = QueueCount(handler, kind="", lane="", waiting=0, dispatched=0, held=0, queues=0, since_ms=0)
        total = reduce(add_counts, kinds, empty)
        running = sum(node.running.get(handler, 0) for node in self._nodes)
        # The reports were made at different moments, so the difference can be negative.
        not_started = max(0, total.dispatched + total.held - total.in_doubt - running)
        waiting = total.waiting + not_started
        reason, detail, limit = self._reason(total, kinds, running) if handler and total.waiting else _Reason()
        reports = [(node.run_s.get(handler, 0.0), node.runs.get(handler)) for node in self._nodes]
        return QueueView(
            handler=handler or OTHERS,
            waiting=waiting,
            running=running,
            in_doubt=total.in_doubt,
            since_ms=total.since_ms,
            reason=reason,
            detail=detail,
            limit=limit,
            work_s=work_left_s(0 if reason == "paused" else waiting, running, reports),
        )

    def _reason(self, total: QueueCount, kinds: Sequence[QueueCount], running: int) -> _Reason:
        handler = total.handler
        if handler in self._paused:
            return _Reason("paused", "the handler is paused")
        lanes = {self._lane_for(handler, one.kind) for one in kinds if one.waiting}
        if paused := sorted(lanes.intersection(self._paused_lanes)):
            return _Reason("paused", f"lane {paused[0]} is paused")
        if handler not in self._nodes_by_handler:
            return _Reason("no-worker", "no node has this handler")
        if not self._nodes_by_handler[handler]:
            return _Reason("no-worker", "every node that has this handler is drained")
        if self._limited[handler][PAUSED_TENANT] >= total.waiting:
            return _Reason("paused", "the tenants of these tasks are paused")
        if total.ordered == total.waiting:
            return _Reason("order-key", "waiting for earlier tasks with the same order key")
        if limit := self._awaited_limit(handler) or self._reached_limit(handler, running):
            return limit
        if self._now_ms - total.since_ms >= BUSY_AFTER_MS:
            return _Reason("busy", f"waiting for a free worker in lane {', '.join(sorted(lanes))}")
        return _Reason()

    def _awaited_limit(self, handler: str) -> _Reason | None:
        """Return the limit for which the nodes report the most waiting tasks, if any."""
        subject = next((name for name, _ in self._limited[handler].most_common() if name != PAUSED_TENANT), "")
        if subject == f"{Kind.TENANT}:{handler}" and (size := self._tenant_limits.get(handler)):
            return _Reason("tenant-limit", f"at its concurrency limit of {size:,} per tenant", subject)
        for limit in (each for node in self._nodes for each in (node.limits or {}).get(handler, ())):
            if subject == f"{Kind.LIMIT}:{limit.name}":
                size = self._named_limits.get(limit.name, limit.size)
                return _Reason("named-limit", f"waiting for {subject} ({limit.describe(size)})", subject)
        return None

    def _reached_limit(self, handler: str, running: int) -> _Reason | None:
        """Return the limit that is probably holding the handler back in the executors, if any.

        To compare the cluster, node and rate limits, each is converted to the number of running tasks that it allows.
        The strictest of the three is reported if it has been reached.
        """
        node_limit = self._node_limits.get(handler, math.inf)
        cluster_limit = self._cluster_limits.get(handler, math.inf)
        nodes, run_s = self._nodes_by_handler[handler], self._backlog.run_s.get(handler)
        # Each node also reports its own limits for the handler: `max_running`, and `max_rate` in starts per second.
        by_node = [min(node_limit, node.max_running.get(handler, math.inf)) for node in nodes]
        nodes_rate_per_minute = 60 * sum(node.max_rate.get(handler, math.inf) for node in nodes)
        cluster_rate = self._rate_limits.get(handler, math.inf)
        rate_per_minute = min(cluster_rate, nodes_rate_per_minute)
        in_cluster = f"at its concurrency limit of {cluster_limit:,} in the cluster"
        per_node = f"at its concurrency limit of {max(by_node):,} per node"
        node_subject = f"{Kind.HANDLER}:{handler}" if max(by_node) == node_limit else ""
        limits = [  # each with the number of running tasks that it allows
            (cluster_limit, _Reason("concurrency-limit", in_cluster, f"{Kind.TOTAL}:{handler}")),
            (sum(by_node), _Reason("concurrency-limit", per_node, node_subject)),
        ]
        if adaptive := [node.adaptive_limits[handler] for node in nodes if handler in node.adaptive_limits]:
            highest = max(adaptive)
            detail = f"at its adaptive limit of {highest.tasks:,} per node, because {highest.bottleneck.why}"
            limits.append((sum(each.tasks for each in adaptive), _Reason("concurrency-limit", detail)))
        if rate_per_minute < math.inf:
            # By Little's law, the number of running tasks is the start rate multiplied by the run time. Without a
            # measured run time, assume that the rate limit is reached. The extra 0.5 lets a concurrency limit that is
            # exactly reached rank as stricter.
            allowed = running + 0.5 if run_s is None else rate_per_minute / 60 * run_s
            detail = f"at its rate limit of {rate_per_minute:,.8g} per minute"
            subject = f"{Kind.RATE}:{handler}" if rate_per_minute == cluster_rate else ""
            limits.append((allowed, _Reason("rate-limit", detail, subject)))
        allowed, reason = min(limits)
        # `running` is a momentary count that is often below the limit in effect, so a limit counts as reached when
        # about half of the allowed tasks are running.
        return reason if allowed < 2 * (running + 1) else None
