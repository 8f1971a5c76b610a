"""Runs no-op tasks on a standalone executor, to measure the overhead of running a task."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from quorate.executor import Executor, Lane, Outcome, Source, Status, Task, encode_arguments

ARGUMENTS = encode_arguments((), {})
OUTCOMES_DEADLINE_S = 60.0
OFFERED_MAX = 1_000


class Alone:
    """A standalone executor that runs tasks of the handler `noop`, which must be declared in `lane`."""

    def __init__(self, lane: Lane, **options: object) -> None:
        self._lane = lane
        self._changed = threading.Condition()
        self._ended = 0
        self._first = 1
        self.executor = Executor(on_outcomes=self._count, **options)  # type: ignore[arg-type]
        self.executor.start()

    def _count(self, outcomes: list[Outcome]) -> None:
        wrong = [outcome for outcome in outcomes if outcome.status is not Status.DONE]
        with self._changed:
            self._ended += len(outcomes) if not wrong else -(10**12)
            self._changed.notify()

    def _offer(self, count: int) -> None:
        first, self._first = self._first, self._first + count
        self.executor.offer([Task(n, n, 1, "noop", ARGUMENTS) for n in range(first, first + count)])

    def _wait_beyond(self, seen: int) -> int:
        with self._changed:
            if not self._changed.wait_for(lambda: self._ended > seen, OUTCOMES_DEADLINE_S):
                raise RuntimeError(f"no outcome for {OUTCOMES_DEADLINE_S:g} s, or a task failed; {seen} had ended")
            return self._ended

    def tasks_per_s(self, count: int) -> float:
        """Return the throughput from the first offer to the last outcome, keeping the executor at capacity."""
        self._ended = offered = seen = 0
        started = time.perf_counter()
        while seen < count:
            room = min(self.executor.room(self._lane), count - offered, OFFERED_MAX)
            if room > 0:
                self._offer(room)
                offered += room
            else:
                seen = self._wait_beyond(seen)
        return count / (time.perf_counter() - started)

    def waits_s(self, count: int) -> list[float]:
        """Run tasks one at a time, and return their sorted latencies from offer to outcome."""
        waits: list[float] = []
        for _ in range(count):
            self._ended = 0
            started = time.perf_counter()
            self._offer(1)
            self._wait_beyond(0)
            waits.append(time.perf_counter() - started)
        return sorted(waits)


@contextmanager
def alone(lane: Lane, source: Source, *, workers: int) -> Iterator[Alone]:
    """Yield a running executor for the handlers in `source`, and stop it afterward."""
    started = Alone(lane, sources=[source], workers=workers)
    try:
        yield started
    finally:
        started.executor.stop()
