"""Counts a Celery worker's runs in the form in which an executor reports its own. This module does no I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass, field

from quorate.cluster.celery_apps.consumer.prefetched import LANE, Delivery
from quorate.executor import ExecutorStatistics, HandlerRuns, HandlerStatistics, LaneStatistics, Status
from quorate.executor.internal_api import Histogram

RECENT_RUNS = 20  # a mean follows about this many runs


@dataclass(slots=True)
class _Runs:
    started: int = 0
    done: int = 0
    failed: int = 0
    mean_s: float = 0.0
    runs: Histogram = field(default_factory=Histogram)
    waits: Histogram = field(default_factory=Histogram)


class RunCounts:
    """Not thread-safe."""

    def __init__(self) -> None:
        self._all = _Runs()
        self._by_handler = defaultdict[str, _Runs](_Runs)

    def started(self, delivery: Delivery) -> None:
        stored_s = delivery.task.stored_s
        for each in (self._all, self._by_handler[delivery.task.handler]):
            each.started += 1
            each.waits.add(max(0.0, delivery.started_s - stored_s) if stored_s else 0.0)

    def ended(self, handler: str, status: Status, run_s: float) -> float:
        """Count a run that had started, and return its handler's mean run time."""
        for each in (self._all, self._by_handler[handler]):
            each.done += status is Status.DONE
            each.failed += status in (Status.FAILED, Status.DIED)
            each.runs.add(run_s)
            each.mean_s += (run_s - each.mean_s) / min(each.runs.count, RECENT_RUNS)
        return self._by_handler[handler].mean_s

    def runs(self) -> dict[str, HandlerRuns]:
        return {
            name: HandlerRuns(
                started=each.started, done=each.done, failed=each.failed, runs=each.runs.copy(), waits=each.waits.copy()
            )
            for name, each in self._by_handler.items()
        }

    def statistics(self, deliveries: Collection[Delivery], concurrency: int, now: float) -> ExecutorStatistics:
        running, running_s = [each for each in deliveries if each.pid], defaultdict[str, float](float)
        for each in running:
            running_s[each.task.handler] += now - each.started_s
        lane = LaneStatistics(
            queued=len(deliveries) - len(running),
            running=len(running),
            slots=concurrency,
            mean_s=self._all.mean_s,
            started=self._all.started,
        )
        handlers = {
            name: HandlerStatistics(count=each.runs.count, mean_wall_s=each.mean_s, mean_cpu_s=0.0)
            for name, each in self._by_handler.items()
        }
        return ExecutorStatistics(
            lanes={LANE: lane},
            handlers=handlers,
            workers=(),
            done=self._all.done,
            failed=self._all.failed,
            died=0,
            running_s=running_s,
        )
