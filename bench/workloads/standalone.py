"""Runs no-op tasks on a standalone executor, to measure the overhead of running a task.

The executor is the part of a node that runs tasks in worker processes. Standalone, it uses neither Kafka nor Raft:
tasks are *offered* to it directly, and it reports their outcomes through a callback. A lane is a class of tasks with
similar cost, and `Executor.room` returns how many more tasks a lane can take.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from quorate.executor import Executor, Lane, Outcome, Source, Status, Task, encode_arguments

ARGUMENTS = encode_arguments((), {})
OUTCOMES_DEADLINE_S = 60.0
OFFERED_MAX = 1_000  # tasks per offer


class StandaloneExecutor:
    """A standalone executor that runs tasks of the handler `noop`, which must be declared in `lane`."""

    def __init__(self, lane: Lane, **options: object) -> None:
        self._lane = lane
        self._changed = threading.Condition()
        self._ended = 0  # number of outcomes in the current measurement
        self._next_key = 1
        self.executor = Executor(on_outcomes=self._count_outcomes, **options)  # type: ignore[arg-type]
        self.executor.start()

    def _count_outcomes(self, outcomes: list[Outcome]) -> None:
        failed = [outcome for outcome in outcomes if outcome.status is not Status.DONE]
        with self._changed:
            # A failure makes the count so negative that `_wait_for_more` times out and raises in the measuring thread.
            self._ended += len(outcomes) if not failed else -(10**12)
            self._changed.notify()

    def _offer(self, count: int) -> None:
        first, self._next_key = self._next_key, self._next_key + count
        # The fields are the sequence number, the task's key (its ID), the attempt, the handler and the arguments.
        self.executor.offer([Task(n, n, 1, "noop", ARGUMENTS) for n in range(first, first + count)])

    def _wait_for_more(self, seen: int) -> int:
        """Wait until more than `seen` tasks have ended, and return how many have."""
        with self._changed:
            if not self._changed.wait_for(lambda: self._ended > seen, OUTCOMES_DEADLINE_S):
                raise RuntimeError(f"no outcome for {OUTCOMES_DEADLINE_S:g} s, or a task failed; {seen} had ended")
            return self._ended

    def tasks_per_s(self, count: int) -> float:
        """Return the throughput from the first offer to the last outcome, keeping the executor at capacity."""
        self._ended = offered = seen = 0
        started_s = time.perf_counter()
        while seen < count:
            capacity = min(self.executor.room(self._lane), count - offered, OFFERED_MAX)
            if capacity > 0:
                self._offer(capacity)
                offered += capacity
            else:
                seen = self._wait_for_more(seen)
        return count / (time.perf_counter() - started_s)

    def waits_s(self, count: int) -> list[float]:
        """Run tasks one at a time, and return their sorted latencies from offer to outcome."""
        waits: list[float] = []
        for _ in range(count):
            self._ended = 0
            started_s = time.perf_counter()
            self._offer(1)
            self._wait_for_more(0)
            waits.append(time.perf_counter() - started_s)
        return sorted(waits)


@contextmanager
def standalone_executor(lane: Lane, source: Source, *, workers: int) -> Iterator[StandaloneExecutor]:
    """Yield a running executor for the handlers in `source`, and stop it afterward."""
    standalone = StandaloneExecutor(lane, sources=[source], workers=workers)
    try:
        yield standalone
    finally:
        standalone.executor.stop()
