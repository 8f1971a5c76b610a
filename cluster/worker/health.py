"""Decides whether a worker can run its tasks, and builds the status that it sends to its host."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.cluster.values.workers.protocol import TEXT_CHARACTERS_MAX, HandlerStatus, LaneStatus, WorkerStatus
from quorate.cluster.worker.interface import WorkerExecutor
from quorate.executor import HandlerRuns, HandlerStatistics, Lane, SourceState, SourceStatistics
from quorate.executor.internal_api import Histogram

STARTING = "it is starting"
BLOCKED_S = 3.0  # after a task was handed back, its handler gets no others for this long
UNREADY_S = 60.0  # and the worker is not ready for this long, unless one of them succeeds
HANDLERS_MAX = 2000  # in one status; the others follow in the next
_NO_RUNS = HandlerRuns(started=0, done=0, failed=0, runs=Histogram(), waits=Histogram())
_UNMEASURED = HandlerStatistics(count=0, mean_wall_s=0.0, mean_cpu_s=0.0)


class HandedBack:
    """The handlers whose tasks have recently reported that this worker is unable to start them."""

    def __init__(self) -> None:
        self._errors: dict[str, tuple[float, str]] = {}  # by handler, with the time

    def __bool__(self) -> bool:
        return bool(self._errors)

    def add(self, handler: str, error: str, now: float) -> None:
        self._errors[handler] = now, error[:TEXT_CHARACTERS_MAX]

    def succeeded(self, handlers: Iterable[str]) -> None:
        for handler in handlers:
            self._errors.pop(handler, None)

    def blocked(self, now: float) -> dict[str, str]:
        return {handler: error for handler, (at_s, error) in self._errors.items() if now < at_s + BLOCKED_S}

    def problem(self, now: float) -> str:
        self._errors = {handler: row for handler, row in self._errors.items() if now < row[0] + UNREADY_S}
        return next((f"it cannot run tasks of {handler}: {error}" for handler, (_, error) in self._errors.items()), "")


def source_problem(sources: Iterable[SourceStatistics]) -> str:
    """Return why some handlers cannot run, or ""."""
    for each in sources:
        if each.is_loading and not each.start_errors:
            return STARTING
        if each.state is SourceState.FAILED:
            return f"it cannot load {each.source.name}: {each.why}"
        if each.start_errors:
            return f"{each.source.name}: {each.start_errors[0]}"
    return ""


class Statuses:
    """Builds each status from the differences to the one before."""

    def __init__(self, executor: WorkerExecutor) -> None:
        self._executor = executor
        self._runs: dict[str, HandlerRuns] = {}
        self._started: dict[Lane, int] = {}
        self._known: set[str] = set()  # the handlers whose measurements the current host has
        self._last: WorkerStatus | None = None

    def start_again(self) -> None:
        """Prepare for a new host."""
        self._known, self._last = set(), None

    def next(self, why_not_ready: str) -> WorkerStatus | None:
        """Return the status, or None if it has not changed."""
        executor = self._executor
        statistics, runs = executor.statistics(), executor.runs()
        changed = [name for name, each in runs.items() if name not in self._known or self._has_changed(name, each)]
        handlers = {
            name: self._handler(name, runs[name], statistics.handlers.get(name, _UNMEASURED))
            for name in changed[:HANDLERS_MAX]
        }
        lanes = {
            lane: LaneStatus(one.slots, one.running, one.queued, one.mean_s, self._newly_started(lane, one.started))
            for lane, one in statistics.lanes.items()
        }
        use = executor.use(list(statistics.running_s)) if statistics.running_s else {}
        status = WorkerStatus(
            why_not_ready=why_not_ready[:TEXT_CHARACTERS_MAX],
            lanes=lanes,
            running={name: (use[name][1], age_s) for name, age_s in statistics.running_s.items()},
            handlers=handlers,
            labels=[label for label in executor.labels() if label.handler in handlers] if handlers else [],
            adjustments=_shortened(statistics.adjustments),
        )
        before, self._last = self._last, status
        return None if status == before and not handlers else status

    def _has_changed(self, name: str, runs: HandlerRuns) -> bool:
        before = self._runs.get(name, _NO_RUNS)
        return (runs.started, runs.done, runs.failed) != (before.started, before.done, before.failed)

    def _newly_started(self, lane: Lane, started: int) -> int:
        before = self._started.get(lane, 0)
        self._started[lane] = max(before, started)
        return max(0, started - before)

    def _handler(self, name: str, runs: HandlerRuns, measured: HandlerStatistics) -> HandlerStatus:
        before, self._runs[name] = self._runs.get(name, _NO_RUNS), runs
        self._known.add(name)
        run_times, waits = runs.runs.since(before.runs), runs.waits.since(before.waits)
        return HandlerStatus(
            finished=measured.count,
            mean_s=measured.mean_wall_s,
            started=max(0, runs.started - before.started),
            done=runs.done - before.done,
            failed=runs.failed - before.failed,
            run_counts=run_times.counts,
            run_sum_s=run_times.sum_s,
            wait_counts=waits.counts,
            wait_sum_s=waits.sum_s,
        )


def _shortened(texts: Mapping[str, str]) -> dict[str, str]:
    return {name: text[:TEXT_CHARACTERS_MAX] for name, text in list(texts.items())[:HANDLERS_MAX]}
