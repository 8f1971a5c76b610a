"""Keeps the figures that workers report, so that a node can add them to its own."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from quorate.cluster.node.handlers.labels_table import is_storable
from quorate.cluster.values.workers.protocol import HandlerStatus, LaneStatus, WorkerStatus
from quorate.executor import HandlerRuns, Label, Lane, LaneStatistics
from quorate.executor.internal_api import Histogram

LABELS_MAX = 20_000  # of one worker


class WorkerTotals:
    """The runs of all workers that this node has hosted. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._runs: dict[str, HandlerRuns] = {}
        self._started: Counter[Lane] = Counter()

    def add(self, handlers: Mapping[str, HandlerStatus], lanes: Mapping[Lane, LaneStatus]) -> None:
        with self._lock:
            self._started.update({lane: each.started for lane, each in lanes.items()})
            for name, each in handlers.items():
                runs, waits = Histogram(each.run_counts, each.run_sum_s), Histogram(each.wait_counts, each.wait_sum_s)
                added = HandlerRuns(started=each.started, done=each.done, failed=each.failed, runs=runs, waits=waits)
                self._runs[name] = _sum(added, self._runs.get(name))

    def runs_with(self, own: Mapping[str, HandlerRuns]) -> dict[str, HandlerRuns]:
        """Return the sums of the workers' runs and the node's `own`, by handler."""
        with self._lock:
            return self._runs | {name: _sum(each, self._runs.get(name)) for name, each in own.items()}

    def lanes_with(self, own: Mapping[Lane, LaneStatistics], loads: Iterable[WorkerLoad]) -> dict[Lane, LaneStatistics]:
        """Return the node's `own` lanes, with the slots and tasks of these workers added."""
        lanes = {lane: replace(each, started=each.started + self._started[lane]) for lane, each in own.items()}
        for load in loads:
            lanes |= {lane: _with_worker(lanes[lane], each) for lane, each in load.status.lanes.items()}
        return lanes


class WorkerLoad:
    """What one worker has reported about its `handlers`. One thread updates it, and the mappings are replaced whole.

    Attributes:
        status: The latest status, whose `running` and `adjustments` are current. It is empty until `has_reported`.
        measured: By handler, the number of finished runs and their mean run time.
        done, failed: The numbers of runs on this connection.
    """

    def __init__(self, handlers: Collection[str], totals: WorkerTotals) -> None:
        self.status, self.has_reported = WorkerStatus(), False
        self.measured: Mapping[str, tuple[int, float]] = {}
        self.labels: Mapping[tuple[str, str], Label] = {}
        self.done = self.failed = 0
        self._handlers = handlers
        self._totals = totals

    def update(self, status: WorkerStatus | None) -> None:
        if status is None:
            return
        own = {name: each for name, each in status.handlers.items() if name in self._handlers}
        self.status = WorkerStatus(
            why_not_ready=status.why_not_ready,
            lanes=status.lanes,
            running={name: each for name, each in status.running.items() if name in self._handlers},
            adjustments={name: text for name, text in status.adjustments.items() if name in self._handlers},
        )
        self.has_reported = True
        self._totals.add(own, status.lanes)
        self.done += sum(each.done for each in own.values())
        self.failed += sum(each.failed for each in own.values())
        if own:
            self.measured = {**self.measured, **{name: (each.finished, each.mean_s) for name, each in own.items()}}
        if labels := {(one.handler, one.kind): one for one in status.labels if one.handler in own and is_storable(one)}:
            self.labels = {**self.labels, **labels} if len(self.labels) < LABELS_MAX else labels


def _sum(one: HandlerRuns, other: HandlerRuns | None) -> HandlerRuns:
    if other is None:
        return one
    runs, waits = one.runs.copy(), one.waits.copy()
    runs.include(other.runs)
    waits.include(other.waits)
    started, done, failed = one.started + other.started, one.done + other.done, one.failed + other.failed
    return HandlerRuns(started=started, done=done, failed=failed, runs=runs, waits=waits)


def _with_worker(lane: LaneStatistics, worker: LaneStatus) -> LaneStatistics:
    """Add a worker's load to a lane. The mean run time is weighted by the slots that have measured one."""
    weights = [(each.mean_s, max(1, each.slots)) for each in (lane, worker) if each.mean_s]
    mean_s = sum(mean * slots for mean, slots in weights) / sum(slots for _, slots in weights) if weights else 0.0
    slots, running, queued = lane.slots + worker.slots, lane.running + worker.running, lane.queued + worker.queued
    return replace(lane, slots=slots, running=running, queued=queued, mean_s=mean_s)
