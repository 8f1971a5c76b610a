"""The cluster's backlog, summed from what each node reports about its index.

The *index* is a node's in-memory record of the unfinished tasks in the Kafka partitions that it owns. A *lane* is a
class of tasks with similar cost, such as `cpu-short`. A *kind* is a named subset of a handler's tasks. An unfinished
task is *waiting*, *dispatched*, or *held* because another node has claimed it or an operator must decide on it.

Reports are about a second old. While a partition changes hands, no node reports it, or its new owner has read only a
part. The last complete counts then serve as a lower bound, so that tasks neither vanish nor count twice.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.values.log.queues import (
    INDEX_BYTES_MAX,
    INDEX_BYTES_PER_QUEUE,
    INDEX_BYTES_PER_TASK,
    IndexSummary,
    QueueCount,
)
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
    """The unfinished tasks of one lane in the cluster. `mean_s` is their mean run time, going by their handlers."""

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

    Attributes:
        counts: By handler and kind.
        lanes: By lane, and for `DELAYED` and `PARKED` (held tasks, and those of a paused or missing handler).
        tasks: Waiting and dispatched tasks by handler.
        dispatched: Dispatched tasks by handler.
        run_s: The mean run time of each measured handler.
        missing: Waiting tasks of each handler that no node has.
        filling: The handlers that fill an index that is above its size limit.
        is_complete: Whether every partition was reported.
        counted_ms: The wall-clock time at which that was last true, or 0.
        complete_ms: The same, but no later than the last count of the delayed tasks. The caller applies that bound.
    """

    counts: Sequence[QueueCount] = ()
    lanes: Mapping[str, LaneBacklog] = field(default_factory=dict)
    tasks: Mapping[str, int] = field(default_factory=dict)
    dispatched: Mapping[str, int] = field(default_factory=dict)
    run_s: Mapping[str, float] = field(default_factory=dict)
    missing: Mapping[str, int] = field(default_factory=dict)
    filling: Collection[str] = frozenset()
    is_complete: bool = False
    counted_ms: int = 0
    complete_ms: int = 0


class BacklogCounter:
    """Sums the nodes' reports. For one thread.

    Args:
        lane_for: Returns the current lane of a handler and kind.
        is_known: Returns whether some node has a handler.
    """

    def __init__(self, lane_for: Callable[[str, str], str], is_known: Callable[[str], bool]) -> None:
        self._lane_for, self._is_known = lane_for, is_known
        self._complete: dict[tuple[str, str], QueueCount] = {}
        self._complete_ms = 0

    def count(
        self, nodes: Sequence[NodeLoad], *, partitions: int, paused: Collection[str], delayed: int, now_ms: int
    ) -> ClusterBacklog:
        """Return the backlog. `nodes` are ordered newest report first, and `paused` are the paused handlers."""
        counts, is_complete = self._merge([node.summary for node in nodes], partitions, now_ms)
        by_lane, work_s = Counter({DELAYED: delayed}), defaultdict[str, float](float)
        tasks, dispatched, missing = Counter[str](), Counter[str](), Counter[str]()
        for one in counts:
            is_missing = bool(one.handler) and not self._is_known(one.handler)
            blocked = one.waiting if is_missing or one.handler in paused else 0
            lane, active = self._lane_of(one), one.waiting - blocked + one.dispatched
            by_lane[lane] += active
            work_s[lane] += active * _run_s(one.handler, lane, nodes)
            by_lane[PARKED] += one.held + blocked
            tasks[one.handler] += one.waiting + one.dispatched
            dispatched[one.handler] += one.dispatched
            if is_missing and one.waiting:
                missing[one.handler] += one.waiting
        measured: dict[str, list[float]] = {}
        for node in nodes:
            for handler, run_s in node.run_s.items():
                measured.setdefault(handler, []).append(run_s)
        return ClusterBacklog(
            counts=list(counts),
            lanes={lane: _lane_backlog(by_lane[lane], work_s[lane], lane, nodes) for lane in (*LANES, DELAYED, PARKED)},
            tasks=tasks,
            dispatched=dispatched,
            run_s={handler: sum(each) / len(each) for handler, each in measured.items()},
            missing=dict(sorted(missing.items())),
            filling={handler for node in nodes for handler in _filling(node.summary)},
            is_complete=is_complete,
            counted_ms=self._complete_ms,
            complete_ms=self._complete_ms,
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
                continue  # from a previous owner
            reported.update(summary.partitions)
            for one in summary.counts:
                # A count without a handler sums up a lane's small queues, which did not fit into the report.
                handler_kind = one.handler, (one.kind if one.handler else one.lane)
                counts[handler_kind] = add_counts(counts[handler_kind], one) if handler_kind in counts else one
        is_complete = 0 < partitions <= len(reported)
        if is_complete:
            self._complete, self._complete_ms = counts, now_ms
        elif now_ms - self._complete_ms < FALLBACK_MS:
            for handler_kind, before in self._complete.items():
                counts[handler_kind] = max(counts.get(handler_kind, before), before, key=unfinished)
        return counts.values(), is_complete


def unfinished(count: QueueCount) -> int:
    return count.waiting + count.dispatched + count.held


def add_counts(one: QueueCount, other: QueueCount) -> QueueCount:
    """Return `one` with the numbers of `other` added, and with the earlier of their times."""
    return one._replace(
        waiting=one.waiting + other.waiting,
        dispatched=one.dispatched + other.dispatched,
        held=one.held + other.held,
        queues=one.queues + other.queues,
        since_ms=min(one.since_ms or other.since_ms, other.since_ms or one.since_ms),  # 0 means no time
        in_doubt=one.in_doubt + other.in_doubt,
        ordered=one.ordered + other.ordered,
    )


def _filling(summary: IndexSummary) -> Iterable[str]:
    """Yield the largest handlers of an oversized index, until the others take at most half of the limit."""
    if summary.index_bytes <= INDEX_BYTES_MAX:
        return
    sizes = Counter[str]()
    for one in summary.counts:
        sizes[one.handler] += unfinished(one) * INDEX_BYTES_PER_TASK + one.queues * INDEX_BYTES_PER_QUEUE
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
    """Describe a lane. An empty one has the mean of its recent tasks, for those that are admitted before the next count."""
    loads = [node.lanes[lane] for node in nodes if lane in node.lanes and node.lanes[lane].slots > 0]
    mean_s = work_s / records if records else _mean([(load.mean_s, load.slots) for load in loads if load.mean_s > 0])
    return LaneBacklog(records=records, slots=sum(load.slots for load in loads), mean_s=mean_s)


def _mean(times: Sequence[tuple[float, int]]) -> float:
    """Return the weighted mean of pairs of a run time and a number of slots, or `UNKNOWN_S` if there are none."""
    weight = sum(max(1, slots) for _, slots in times)
    return sum(run_s * max(1, slots) for run_s, slots in times) / weight if times else UNKNOWN_S
