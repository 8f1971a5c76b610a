"""The cluster's backlog, summed from what each node reports about its index (pure).

Reports are about a second old. While a partition changes hands, nobody reports it, or its new owner has read only a
part. The last complete counts then serve as a lower bound, so that tasks neither vanish nor count twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.values.queues import (
    INDEX_BYTES_MAX,
    INDEX_BYTES_PER_QUEUE,
    INDEX_BYTES_PER_TASK,
    IndexSummary,
    QueueCount,
)
from quorate.cluster.values.topics import DELAYED, LANES, PARKED

STAND_IN_MS = 60_000  # how long the last complete counts are used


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
    """The unfinished tasks of one lane in the cluster. `mean_s` is weighted by the slots of the nodes that measured it."""

    records: int = 0
    slots: int = 0
    mean_s: float = 0.0

    @property
    def seconds(self) -> float:
        return self.records * self.mean_s / self.slots if self.slots else 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterBacklog:
    """The backlog of the whole cluster.

    Attributes:
        lanes: By lane, and for `PARKED` and `DELAYED`.
        tasks: Waiting and dispatched tasks by handler.
        dispatched: Dispatched tasks by handler.
        run_s: The mean run time of each measured handler.
        missing: Waiting tasks of each handler that no node has.
        filling: The handlers that fill an index that is above its size limit.
        is_complete: Whether every partition was reported.
        complete_ms: The wall-clock time at which that was last true, or 0.
    """

    lanes: Mapping[str, LaneBacklog] = field(default_factory=dict)
    tasks: Mapping[str, int] = field(default_factory=dict)
    dispatched: Mapping[str, int] = field(default_factory=dict)
    run_s: Mapping[str, float] = field(default_factory=dict)
    missing: Mapping[str, int] = field(default_factory=dict)
    filling: Collection[str] = frozenset()
    is_complete: bool = False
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
        by_lane = Counter({DELAYED: delayed})
        tasks, dispatched, missing = Counter[str](), Counter[str](), Counter[str]()
        for one in counts:
            is_missing = bool(one.handler) and not self._is_known(one.handler)
            blocked = one.waiting if is_missing or one.handler in paused else 0
            by_lane[self._lane_of(one)] += one.waiting - blocked + one.dispatched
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
            lanes={lane: _lane_backlog(by_lane[lane], lane, nodes) for lane in (*LANES, DELAYED, PARKED)},
            tasks=tasks,
            dispatched=dispatched,
            run_s={handler: sum(each) / len(each) for handler, each in measured.items()},
            missing=dict(sorted(missing.items())),
            filling={handler for node in nodes for handler in _filling(node.summary)},
            is_complete=is_complete,
            complete_ms=self._complete_ms,
        )

    def _lane_of(self, count: QueueCount) -> str:
        """Return the current lane of these tasks. A count without a handler name keeps the lane that was reported."""
        return self._lane_for(count.handler, count.kind) if count.handler else count.lane

    def _merge(
        self, summaries: Sequence[IndexSummary], partitions: int, now_ms: int
    ) -> tuple[Iterable[QueueCount], bool]:
        counts: dict[tuple[str, str], QueueCount] = {}
        reported: set[int] = set()
        for summary in summaries:
            if not reported.isdisjoint(summary.partitions):
                continue  # from a previous owner
            reported.update(summary.partitions)
            for one in summary.counts:
                work = one.handler, one.kind if one.handler else one.lane
                counts[work] = add_counts(counts[work], one) if work in counts else one
        is_complete = 0 < partitions <= len(reported)
        if is_complete:
            self._complete, self._complete_ms = counts, now_ms
        elif now_ms - self._complete_ms < STAND_IN_MS:
            for work, before in self._complete.items():
                counts[work] = max(counts.get(work, before), before, key=unfinished)
        return counts.values(), is_complete


def unfinished(count: QueueCount) -> int:
    return count.waiting + count.dispatched + count.held


def add_counts(one: QueueCount, other: QueueCount) -> QueueCount:
    """Return `one` with the numbers of `other` added."""
    return one._replace(
        waiting=one.waiting + other.waiting,
        dispatched=one.dispatched + other.dispatched,
        held=one.held + other.held,
        queues=one.queues + other.queues,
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


def _lane_backlog(records: int, lane: str, nodes: Iterable[NodeLoad]) -> LaneBacklog:
    loads = [node.lanes[lane] for node in nodes if lane in node.lanes and node.lanes[lane].slots > 0]
    measured = [load for load in loads if load.mean_s > 0]
    weight = sum(load.slots for load in measured)
    mean_s = sum(load.mean_s * load.slots for load in measured) / weight if weight else 0.0
    return LaneBacklog(records=records, slots=sum(load.slots for load in loads), mean_s=mean_s)
