"""Adds up the nodes' reports of their unfinished tasks to get the backlog of the whole cluster.

Each node's index reports one `QueueCount` per handler and kind. This module totals the counts by handler, and by lane.
Small counts that do not fit into a report are combined into one count per lane, with an empty handler name.

Reports are about a second old, so a partition that moves to another node may be reported twice or not at all. If two
reports cover the same partition, the older report is ignored. If a partition is missing, the counts from the last time
that all partitions were reported serve as a lower bound.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.values.log.queues import (
    INDEX_BYTES_MAX,
    INDEX_BYTES_PER_DEPENDENT,
    INDEX_BYTES_PER_QUEUE,
    INDEX_BYTES_PER_TASK,
    IndexSummary,
    QueueCount,
)
from quorate.cluster.values.log.reasons import Cause
from quorate.cluster.values.log.topics import DELAYED, LANES, PARKED

FALLBACK_MS = 60_000  # how long the last complete counts are used
UNKNOWN_S = 1.0  # the assumed run time of a handler that has not been measured


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneLoad:
    """One node's slots in one lane, and the mean run time there (0 if unmeasured)."""

    slots: int
    mean_s: float


class NodeLoad(NamedTuple):
    """One node's report. `run_s` has the mean run time of each handler that it has measured."""

    summary: IndexSummary
    lanes: Mapping[str, LaneLoad]
    run_s: Mapping[str, float]


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneBacklog:
    """The unfinished tasks of one lane in the cluster.

    Attributes:
        records: The number of tasks.
        slots: How many of them the nodes can run concurrently.
        mean_s: Their expected mean run time, estimated from the run times of their handlers.
    """

    records: int = 0
    slots: int = 0
    mean_s: float = 0.0

    @property
    def seconds(self) -> float:
        """The estimated time to work off the backlog, or 0 if the lane has no slots."""
        return self.records * self.mean_s / self.slots if self.slots else 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterBacklog:
    """The backlog of the whole cluster.

    An unfinished task is *waiting* in its queue, *dispatched* to a node to run, or *held*. A held task cannot be
    dispatched, because it is already running elsewhere or an operator must decide on it.

    Attributes:
        counts: The unfinished tasks of each handler and kind.
        lanes: The backlog of each lane. The extra entry `DELAYED` counts the tasks that are not due yet, and `PARKED`
            those that cannot run now: held tasks, and waiting tasks of a paused or missing handler.
        tasks: Waiting and dispatched tasks by handler, without those that wait for their dependencies.
        run_s: The mean run time of each measured handler.
        missing: Waiting tasks of each handler that no node has.
        filling: The handlers whose submits are refused, because they use the most memory in an index that is over its
            size limit.
        is_complete: Whether every partition was reported.
        counted_ms: The wall-clock time at which all partitions were last reported, or 0.
        complete_ms: The same, but also covering the delayed tasks, which are counted separately. It starts out equal to
            `counted_ms`, and the caller of `BacklogCounter.count` lowers it if the count of delayed tasks is older.
    """

    counts: Sequence[QueueCount] = ()
    lanes: Mapping[str, LaneBacklog] = field(default_factory=dict)
    tasks: Mapping[str, int] = field(default_factory=dict)
    run_s: Mapping[str, float] = field(default_factory=dict)
    missing: Mapping[str, int] = field(default_factory=dict)
    filling: Collection[str] = frozenset()
    is_complete: bool = False
    counted_ms: int = 0
    complete_ms: int = 0


class BacklogCounter:
    """Sums the nodes' reports. Not thread-safe.

    Args:
        lane_for: Returns the current lane of a handler and kind.
        is_known: Returns whether some node has a handler.
    """

    def __init__(self, lane_for: Callable[[str, str], str], is_known: Callable[[str], bool]) -> None:
        self._lane_for = lane_for
        self._is_known = is_known
        self._last_complete_counts: dict[tuple[str, str], QueueCount] = {}
        self._counted_ms = 0  # when `_last_complete_counts` was stored

    def count(
        self, nodes: Sequence[NodeLoad], *, partitions: int, paused: Collection[str], delayed: int, now_ms: int
    ) -> ClusterBacklog:
        """Return the cluster's backlog.

        Args:
            nodes: The nodes' reports, newest first.
            partitions: The number of partitions that the reports should cover.
            paused: The paused handlers.
            delayed: The number of tasks that are not due yet.
            now_ms: The wall-clock time.
        """
        counts, is_complete = self._merge([node.summary for node in nodes], partitions, now_ms)
        by_lane, work_s = Counter({DELAYED: delayed}), defaultdict[str, float](float)
        tasks, missing = Counter[str](), Counter[str]()
        for queue in counts:
            handler = queue.handler
            is_missing = bool(handler) and not self._is_known(handler)
            # Only tasks that can run count toward their lane's work. The others are parked.
            blocked = queue.waiting if is_missing or handler in paused else 0
            lane, runnable = self._lane_of(queue), queue.waiting - blocked + queue.dispatched
            by_lane[lane] += runnable
            work_s[lane] += runnable * _run_s(handler, lane, nodes)
            by_lane[PARKED] += queue.parked + blocked
            tasks[handler] += queue.waiting + queue.dispatched
            if is_missing and queue.waiting:
                missing[handler] += queue.waiting
        measured: dict[str, list[float]] = {}
        for node in nodes:
            tasks -= _dependents(node.summary)
            for handler, run_s in node.run_s.items():
                measured.setdefault(handler, []).append(run_s)
        return ClusterBacklog(
            counts=list(counts),
            lanes={lane: _lane_backlog(by_lane[lane], work_s[lane], lane, nodes) for lane in (*LANES, DELAYED, PARKED)},
            tasks=tasks,
            run_s={handler: sum(each) / len(each) for handler, each in measured.items()},
            missing=dict(sorted(missing.items())),
            filling={handler for node in nodes for handler in _handlers_filling(node.summary)},
            is_complete=is_complete,
            counted_ms=self._counted_ms,
            complete_ms=self._counted_ms,
        )

    def _lane_of(self, count: QueueCount) -> str:
        """Return the current lane of these tasks. A count without a handler name keeps the lane that was reported."""
        return self._lane_for(count.handler, count.kind) if count.handler else count.lane

    def _merge(
        self, summaries: Sequence[IndexSummary], partitions: int, now_ms: int
    ) -> tuple[Iterable[QueueCount], bool]:
        """Add up the nodes' counts by handler and kind. Also return whether all partitions were reported."""
        counts: dict[tuple[str, str], QueueCount] = {}
        reported: set[int] = set()
        for summary in summaries:
            if not reported.isdisjoint(summary.partitions):
                continue  # a newer report covers one of these partitions, so this one is from a previous owner
            reported.update(summary.partitions)
            for one in summary.counts:
                # Combined counts have no handler, and are kept apart by lane.
                handler_kind = one.handler, (one.kind if one.handler else one.lane)
                counts[handler_kind] = add_counts(counts[handler_kind], one) if handler_kind in counts else one
        is_complete = 0 < partitions <= len(reported)
        if is_complete:
            self._last_complete_counts, self._counted_ms = counts, now_ms
        elif now_ms - self._counted_ms < FALLBACK_MS:
            for handler_kind, before in self._last_complete_counts.items():
                counts[handler_kind] = max(counts.get(handler_kind, before), before, key=unfinished)
        return counts.values(), is_complete


def unfinished(count: QueueCount) -> int:
    return count.waiting + count.dispatched + count.parked


def add_counts(one: QueueCount, other: QueueCount) -> QueueCount:
    """Return `one` with the numbers of `other` added, and with the earlier `since_ms` of the two."""
    return one._replace(
        waiting=one.waiting + other.waiting,
        dispatched=one.dispatched + other.dispatched,
        parked=one.parked + other.parked,
        queues=one.queues + other.queues,
        since_ms=min(one.since_ms or other.since_ms, other.since_ms or one.since_ms),  # 0 means no time
        in_doubt=one.in_doubt + other.in_doubt,
        ordered=one.ordered + other.ordered,
    )


def _dependents(summary: IndexSummary) -> Counter[str]:
    """Return the number of tasks that wait for their dependencies, by handler."""
    counts = Counter[str]()
    for handler, reason, tasks in summary.reasons:
        if reason.cause is Cause.AFTER:
            counts[handler] += tasks
    return counts


def _handlers_filling(summary: IndexSummary) -> Iterable[str]:
    """Yield the handlers that use the most memory in an oversized index, until the rest fit in half of the limit."""
    if summary.index_bytes <= INDEX_BYTES_MAX:
        return
    sizes = Counter[str]()
    for one in summary.counts:
        sizes[one.handler] += unfinished(one) * INDEX_BYTES_PER_TASK + one.queues * INDEX_BYTES_PER_QUEUE
    for handler, tasks in _dependents(summary).items():
        sizes[handler] += tasks * INDEX_BYTES_PER_DEPENDENT
    rest = sizes.total()
    for handler, size in sizes.most_common():
        yield handler
        rest -= size
        if rest <= INDEX_BYTES_MAX // 2:
            return


def _run_s(handler: str, lane: str, nodes: Iterable[NodeLoad]) -> float:
    """Return a handler's mean run time, weighted by the slots of the nodes that have measured it."""
    measured = (node for node in nodes if handler in node.run_s)
    return _mean([(node.run_s[handler], node.lanes[lane].slots if lane in node.lanes else 0) for node in measured])


def _lane_backlog(records: int, work_s: float, lane: str, nodes: Iterable[NodeLoad]) -> LaneBacklog:
    """Describe a lane that has `records` tasks with a total expected run time of `work_s`.

    An empty lane gets the mean run time that the nodes have measured in it. Admission control needs that estimate for
    the tasks that it accepts before the next count.
    """
    loads = [node.lanes[lane] for node in nodes if lane in node.lanes and node.lanes[lane].slots > 0]
    mean_s = work_s / records if records else _mean([(load.mean_s, load.slots) for load in loads if load.mean_s > 0])
    return LaneBacklog(records=records, slots=sum(load.slots for load in loads), mean_s=mean_s)


def _mean(times: Sequence[tuple[float, int]]) -> float:
    """Return the weighted mean of pairs of a run time and a number of slots, or `UNKNOWN_S` if there are none."""
    weight = sum(max(1, slots) for _, slots in times)
    return sum(run_s * max(1, slots) for run_s, slots in times) / weight if times else UNKNOWN_S
