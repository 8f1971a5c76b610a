"""Counts each handler's waiting and running tasks, and adds the reason that the nodes have recorded for the wait.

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

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from functools import reduce
from heapq import nsmallest
from typing import NamedTuple

from quorate.cluster.node.load.backlog_counts import ClusterBacklog, add_counts
from quorate.cluster.node.load.work_left import work_left_s
from quorate.cluster.node.members.node_news import HANDLERS_MAX, NodeNews
from quorate.cluster.values.log.queues import QueueCount
from quorate.cluster.values.log.reasons import FAULTS, Cause, Reason, deciding
from quorate.cluster.values.views import QueuesView, QueueView

OTHERS = "(others)"  # the name for small queues that a node reported only as a sum
# A queue is called busy only when its oldest task has waited this long. The nodes' reports are about a second old, so a
# task that has waited less may have started already.
BUSY_AFTER_MS = 3000


class WorkerHandlers(NamedTuple):
    """The handlers that workers have `declared`, and those of the `connected` workers.

    `mean_s` returns a handler's replicated mean run time, or 0. It applies if nothing that is running has measured one.
    """

    declared: Collection[str] = ()
    connected: Collection[str] = ()
    mean_s: Callable[[str], float] = lambda _: 0.0


NO_WORKERS = WorkerHandlers()


class QueueCounter:
    """Describes the queues from one count of the backlog. `nodes` are the reports from which `backlog` was counted."""

    def __init__(
        self, backlog: ClusterBacklog, nodes: Sequence[NodeNews], now_ms: int, workers: WorkerHandlers = NO_WORKERS
    ) -> None:
        self._backlog = backlog
        self._workers = workers
        self._nodes = nodes
        self._now_ms = now_ms
        self._held = defaultdict[str, Counter[Reason]](Counter)  # by handler, how many tasks wait for each reason
        # By handler and node, why that node does not start the other tasks. A node that could start them has no reason.
        self._stops: dict[str, dict[int, list[Reason]]] = defaultdict(dict)
        for number, node in enumerate(nodes):
            for handler in node.handlers:
                self._stops[handler][number] = []
            for handler, reason, tasks in node.index.reasons:
                if tasks:
                    self._held[handler][reason] += tasks
                else:
                    self._stops[handler].setdefault(number, []).append(reason)

    def view(self) -> QueuesView:
        counts: dict[str, list[QueueCount]] = {name: [] for node in self._nodes for name in node.handlers}
        counts |= {name: [] for name in nsmallest(HANDLERS_MAX, self._workers.declared)}
        for one in self._backlog.counts:
            counts.setdefault(one.handler, []).append(one)
        return QueuesView(
            queues=tuple(self._queue(name, counts[name]) for name in sorted(counts)),
            is_complete=self._backlog.is_complete,
            counted_ms=self._backlog.counted_ms,
        )

    def _queue(self, handler: str, kinds: Sequence[QueueCount]) -> QueueView:
        """Describe one handler's queue. `kinds` has one count per `kind` option. `handler` is "" for `OTHERS`."""
        empty = QueueCount(handler, kind="", lane="", waiting=0, dispatched=0, parked=0, queues=0, since_ms=0)
        total = reduce(add_counts, kinds, empty)
        running = sum(node.running.get(handler, 0) for node in self._nodes)
        # The reports were made at different moments, so the difference can be negative.
        not_started = max(0, total.dispatched + total.parked - total.in_doubt - running)
        # A retry that was dispatched from its delay tier is in no index, but its node reports it while it waits.
        waiting = max(total.waiting + not_started, self._held[handler].total())
        reason = self._reason(total, waiting) if waiting else None
        is_paused = reason is not None and reason.cause.queue_code == "paused"
        reports = [(node.run_s.get(handler, 0.0), node.runs.get(handler)) for node in self._nodes]
        if not any(mean_s for mean_s, _ in reports):
            reports.append((self._workers.mean_s(handler), None))
        return QueueView(
            handler=handler or OTHERS,
            waiting=waiting,
            running=running,
            in_doubt=total.in_doubt,
            since_ms=total.since_ms,
            reason=reason.cause.queue_code if reason else "",
            detail=reason.text if reason else "",
            limit=reason.limit if reason else "",
            work_s=work_left_s(0 if is_paused else waiting, running, reports),
        )

    def _reason(self, total: QueueCount, waiting: int) -> Reason | None:
        """Return the reason that an operator must act on, or else the one that holds back the most tasks.

        A pause is reported only if it holds back all tasks in the queues.
        """
        held = self._held[total.handler]
        paused = Counter({reason: count for reason, count in held.items() if reason.cause.queue_code == "paused"})
        if paused and paused.total() >= total.waiting:
            return _most_common(paused)
        # A worker that could start the tasks reports no reason, and its host does not list its handlers.
        could_start: list[list[Reason]] = [[]] if total.handler in self._workers.connected else []
        stop = next(iter(deciding([*self._stops[total.handler].values(), *could_start])), None)
        if stop is not None and stop.cause in FAULTS:
            return stop
        tasks, others = held - paused, waiting - held.total()
        is_old = 0 < total.since_ms <= self._now_ms - BUSY_AFTER_MS
        if stop is not None and others > 0 and (is_old or stop.cause is not Cause.BUSY):
            tasks[stop] += others + total.ordered  # those wait for whatever keeps their predecessors from starting
        return _most_common(tasks)


def _most_common(tasks: Counter[Reason]) -> Reason | None:
    return min(tasks, key=lambda each: (-tasks[each], each.cause.value, each.text), default=None)
