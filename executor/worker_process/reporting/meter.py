"""Measures a run's time and memory growth by reading clocks before and after it, on the thread that runs it.

A reading takes 10 to 15 µs at each end, so short handlers are only sampled (`TimingSampler`). Wall time that is neither
CPU time nor spent waiting for a core counts as blocked: I/O, locks and sleep.
"""

from __future__ import annotations

import math
import mmap
import os
import sys

from quorate.executor.task import Sample
from quorate.executor.worker_process.reporting.thread_clocks import Clocks, ThreadClocks, open_if_exists

if sys.platform != "win32":  # Windows runs only handler tests, which do not need `resource`
    import resource

# A stride of n means that one run in n is measured. `TimingSampler` describes how it is chosen.
WARMUP_RUNS = 64  # this many first runs are all measured, so that the node soon knows whether the handler is slow
SHORT_RUN_S, SHORT_RUN_STRIDE = 500e-6, 4  # keeps the overhead under 4%
VERY_SHORT_RUN_S, VERY_SHORT_RUN_STRIDE = 50e-6, 16
FREQUENT_SAMPLES_S, FREQUENT_RUN_STRIDE = 0.010, 64

MEAN_WEIGHT = 0.2  # the weight of the newest sample in the moving average
RECHECK_COUNT = 16  # after an unexpectedly slow run, this many runs are all measured
MINIMUM_GROWTH = 1.02  # the remembered minimum run time grows by this factor per sample, so an old one is forgotten
_PAGE_BYTES = mmap.PAGESIZE


class TimingSampler:
    """Decides which runs of a handler are measured, and predicts whether its next run will be very short.

    The first `WARMUP_RUNS` runs are all measured. After that, the rate depends on the mean run time:

    - From `SHORT_RUN_S` up, every run is measured.
    - From `VERY_SHORT_RUN_S` to `SHORT_RUN_S`, one run in `SHORT_RUN_STRIDE` is measured.
    - Below `VERY_SHORT_RUN_S`, one run in `VERY_SHORT_RUN_STRIDE` is measured. If the last two samples were less than
      `FREQUENT_SAMPLES_S` apart, the rate drops to one in `FREQUENT_RUN_STRIDE`.

    Attributes:
        runs_until_sample: The caller decrements this before each run, and measures the run that takes it to 0.
        is_brief: Whether a run is expected to cost less than a thread switch, so that a threaded worker need not wake
            another thread for the next task. Unlike the sampling rate, this compares the fastest recent run with
            `VERY_SHORT_RUN_S`, because contention between threads inflates the mean.
    """

    __slots__ = ("_count", "_last_sample_s", "_mean_s", "_min_s", "is_brief", "runs_until_sample")

    def __init__(self) -> None:
        self._count = 0
        self._mean_s: float | None = None
        self._min_s = math.inf
        self._last_sample_s = -math.inf
        self.is_brief = False
        self.runs_until_sample = 1

    def record_slow_run(self) -> None:
        """Record that a run was unexpectedly slow, and clear `is_brief` for at least `RECHECK_COUNT` measured runs."""
        self._count = WARMUP_RUNS - RECHECK_COUNT  # every run is measured until the count is `WARMUP_RUNS` again
        self._min_s = math.inf
        self.runs_until_sample = 1
        self.is_brief = False

    def add_sample(self, sample: Sample, now_s: float) -> None:
        """Add a sample, excluding its wait for a core, and set the number of tasks until the next measurement."""
        run_s = sample.wall_s - sample.run_queue_s
        self._count += 1
        mean_s = run_s if self._mean_s is None else self._mean_s + MEAN_WEIGHT * (run_s - self._mean_s)
        self._mean_s = mean_s
        self._min_s = min(run_s, self._min_s * MINIMUM_GROWTH)
        self.is_brief = self._count >= WARMUP_RUNS and self._min_s < VERY_SHORT_RUN_S
        is_frequent = now_s - self._last_sample_s < FREQUENT_SAMPLES_S
        self._last_sample_s = now_s
        if self._count < WARMUP_RUNS or mean_s >= SHORT_RUN_S:
            self.runs_until_sample = 1
        elif mean_s >= VERY_SHORT_RUN_S:
            self.runs_until_sample = SHORT_RUN_STRIDE
        else:
            self.runs_until_sample = FREQUENT_RUN_STRIDE if is_frequent else VERY_SHORT_RUN_STRIDE


def rss_bytes() -> int:
    """Return this process's resident memory without shared and file-backed pages, such as a mapped model."""
    with open("/proc/self/statm", "rb") as statm:
        _, resident, shared, *_ = map(int, statm.read().split())
    return (resident - shared) * _PAGE_BYTES


class Meter:
    """Measures runs on one thread, including memory growth if `is_alone` (the process runs one task at a time)."""

    def __init__(self, *, is_alone: bool) -> None:
        self._is_alone = is_alone
        self._clocks = ThreadClocks()
        self._statm = open_if_exists("/proc/self/statm") if is_alone else -1
        self._start = Clocks(0.0, 0.0, 0.0)
        self._rss = self._switches = 0

    def begin(self) -> None:
        self._rss = self._memory()
        if not self._is_alone:
            self._switches = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
        self._start = self._clocks.begin()

    def end(self, *, io_s: float = 0.0, probe_s: float = 0.0, exact: bool = True) -> Sample:
        """Return the sample for the run since `begin`.

        Args:
            io_s: The time that the handler spent in `Context.io` blocks.
            probe_s: The time that a thread waits for the GIL each time it wakes. Unless the sample is exact, that
                waiting is subtracted from the blocked time.
            exact: Whether no other task ran in the process during this run. That can be true even without `is_alone`.
        """
        wall_s, cpu_s, run_queue_s = self._clocks.since(self._start)
        blocked_s = wall_s - cpu_s - run_queue_s
        if probe_s > 0.0 and not exact:
            # Each voluntary context switch is one wakeup, after which the thread had to regain the GIL.
            switches = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw - self._switches
            blocked_s -= probe_s * min(switches, wall_s / probe_s)
        return Sample(
            wall_s=wall_s,
            cpu_s=cpu_s,
            blocked_s=max(0.0, blocked_s),
            run_queue_s=run_queue_s,
            io_s=min(io_s, wall_s),
            memory_bytes=self._memory() - self._rss,
            exact=exact,
        )

    def close(self) -> None:
        self._clocks.close()
        if self._statm >= 0:
            os.close(self._statm)
            self._statm = -1

    def _memory(self) -> int:
        """Return the process's resident bytes (the second field of `statm`), or 0 if memory is not measured."""
        return int(os.pread(self._statm, 80, 0).split()[1]) * _PAGE_BYTES if self._statm >= 0 else 0
