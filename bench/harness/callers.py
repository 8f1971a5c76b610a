"""Load generators for the benchmarks of the ledger.

`closed_loop` uses threads that each wait for a response before the next call. `windowed` keeps a fixed number of
asynchronous calls in flight from one thread.
"""

from __future__ import annotations

import threading
import time
from array import array
from collections.abc import Callable, Iterable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass
from itertools import chain, pairwise
from typing import Any

PERCENTILES = (50, 99)
END_WITHIN_S = 30.0  # how long to wait for calls that are still in flight


@dataclass(frozen=True, slots=True, kw_only=True)
class CallResults:
    """The result of one load. `latencies_s` is sorted; `longest_gap_s` is the longest time between responses."""

    elapsed_s: float
    latencies_s: list[float]
    longest_gap_s: float
    failed: int

    @classmethod
    def of(
        cls, elapsed_s: float, completion_times: Iterable[float], latencies_s: Iterable[float], failed: int
    ) -> CallResults:
        """Build the result. `completion_times` are the timestamps at which responses arrived, in any order."""
        gaps = (later - earlier for earlier, later in pairwise(sorted(completion_times)))
        return cls(
            elapsed_s=elapsed_s,
            latencies_s=sorted(latencies_s),
            longest_gap_s=max(gaps, default=elapsed_s),
            failed=failed,
        )

    def as_json(self) -> dict[str, Any]:
        count = len(self.latencies_s)
        return {
            "answered": count,
            "failed": self.failed,
            "per_s": count / self.elapsed_s,
            "longest_gap_ms": self.longest_gap_s * 1000,
            **{f"p{p}_ms": percentile(self.latencies_s, p) * 1000 for p in PERCENTILES if count},
        }


def percentile(ordered: list[float], percent: float) -> float:
    """Return a percentile of a sorted list, by nearest rank."""
    return ordered[min(len(ordered) - 1, int(len(ordered) * percent / 100))]


def closed_loop(call: Callable[[], object], *, threads: int, seconds: float) -> CallResults:
    """Repeat `call` in each of `threads` threads for `seconds`, at least once. An exception counts as a failure."""
    # Each thread has its own response times, latencies and failure count, so no lock is needed.
    completion_times = [array("d") for _ in range(threads)]
    latencies = [array("d") for _ in range(threads)]
    failed = [0] * threads
    start = threading.Barrier(threads + 1)

    def run(number: int) -> None:
        own_completion_times, own_latencies = completion_times[number], latencies[number]
        start.wait()
        now = time.perf_counter()
        until = now + seconds
        while True:
            began = now
            try:
                call()
            except Exception:
                failed[number] += 1
                now = time.perf_counter()
            else:
                now = time.perf_counter()
                own_completion_times.append(now)
                own_latencies.append(now - began)
            if now >= until:
                return

    callers = [
        threading.Thread(target=run, args=(number,), name=f"caller-{number}", daemon=True) for number in range(threads)
    ]
    for caller in callers:
        caller.start()
    start.wait()
    began = time.perf_counter()
    for caller in callers:
        caller.join(seconds + END_WITHIN_S)
    elapsed_s = time.perf_counter() - began
    return CallResults.of(elapsed_s, chain(*completion_times), chain(*latencies), sum(failed))


def windowed(send: Callable[[], Future[Any]], *, window: int, seconds: float) -> CallResults:
    """Keep `window` calls in flight from one thread for `seconds`. The first window is always sent."""
    latencies: list[float] = []
    completion_times: list[float] = []
    failed = 0
    began = time.perf_counter()
    until = began + seconds
    sent_at: dict[Future[Any], float] = {}
    for _ in range(window):
        sent_at[send()] = time.perf_counter()
    while sent_at:
        done, _ = wait(sent_at, timeout=END_WITHIN_S, return_when=FIRST_COMPLETED)
        if not done:
            raise RuntimeError(f"no answer of {len(sent_at)} calls for {END_WITHIN_S:g} s")
        now = time.perf_counter()
        for future in done:
            if future.exception() is None:
                latencies.append(now - sent_at[future])
                completion_times.append(now)
            else:
                failed += 1
            del sent_at[future]
        while len(sent_at) < window and time.perf_counter() < until:
            sent_at[send()] = time.perf_counter()
    return CallResults.of(time.perf_counter() - began, completion_times, latencies, failed)
