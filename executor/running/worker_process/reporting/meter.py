"""Measures how much time and memory a run of a handler takes.

`Meter` reads the thread's clocks before and after the run. It splits the wall time into CPU time, time spent waiting
for a core, and the remainder, which counts as *blocked*: I/O, locks and sleep.

Each of the two readings takes 10 to 15 µs, which is too much to add to every run of a short handler. `TimingSampler`
therefore chooses which runs are measured.
"""

from __future__ import annotations

import math
import mmap
import os
import sys

from quorate.executor.running.worker_process.reporting.thread_clocks import Clocks, ThreadClocks, open_if_exists
from quorate.executor.values.task import Sample

if sys.platform != "win32":  # Windows runs only handler tests, which do not need `resource`
    import resource

WARMUP_RUNS = 64  # a handler's first runs are all measured, so that the node soon knows whether it is slow
RECHECK_COUNT = 16  # after an unexpectedly slow run, this many runs are all measured

# After the warmup, one run in every `*_STRIDE` is measured. A handler that is not short has every run measured.
SHORT_RUN_S = 500e-6  # a handler with a lower mean run time is short
SHORT_RUN_STRIDE = 4  # keeps the overhead under 4%
VERY_SHORT_RUN_S = 50e-6
VERY_SHORT_RUN_STRIDE = 16
FREQUENT_SAMPLES_S = 0.010  # a very short handler is frequent if its last two samples were closer together than this
FREQUENT_RUN_STRIDE = 64

MEAN_WEIGHT = 0.2  # the weight of the newest sample in the moving average
MINIMUM_GROWTH = 1.02  # each sample raises the fastest known run time by 2%, so that an old fast run stops counting
_PAGE_BYTES = mmap.PAGESIZE


class TimingSampler:
    """Decides which runs of a handler are measured, and predicts whether its next run will be very short.

    The shorter the handler's mean run time, the fewer of its runs are measured. For example, after the warmup, every
    run of a 1 ms handler is measured, and one in four of a 100 µs handler.

    Attributes:
        runs_until_sample: The caller decrements this before each run, and measures the run that takes it to 0.
        is_brief: Whether the next run is expected to cost less than a thread switch. If so, a threaded worker need not
            wake another thread for the task after it.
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
        """Add a sample, excluding its wait for a core, and set the number of runs until the next measurement."""
        run_s = sample.wall_s - sample.run_queue_s
        self._count += 1
        mean_s = run_s if self._mean_s is None else self._mean_s + MEAN_WEIGHT * (run_s - self._mean_s)
        self._mean_s = mean_s
        self._min_s = min(run_s, self._min_s * MINIMUM_GROWTH)
        # This uses the fastest recent run, because contention between threads inflates the mean.
        self.is_brief = self._count >= WARMUP_RUNS and self._min_s < VERY_SHORT_RUN_S
        is_frequent = now_s - self._last_sample_s < FREQUENT_SAMPLES_S
        self._last_sample_s = now_s
        if self._count < WARMUP_RUNS or mean_s >= SHORT_RUN_S:
            self.runs_until_sample = 1
        elif mean_s >= VERY_SHORT_RUN_S:
            self.runs_until_sample = SHORT_RUN_STRIDE
        else:
            self.runs_until_sample = FREQUENT_RUN_STRIDE if is_frequent else VERY_SHORT_RUN_STRIDE


class Meter:
    """Measures runs on one thread. Call `begin` before each run, and `end` after it.

    `is_alone` means that the process never runs more than one task at a time. Memory growth and the CPU time of
    the programs that a run has waited for are measured only in that case, because both are counted per process.
    """

    def __init__(self, *, is_alone: bool) -> None:
        self._is_alone = is_alone
        self._clocks = ThreadClocks()
        self._statm = open_if_exists("/proc/self/statm") if is_alone else -1
        self._start = Clocks(0.0, 0.0, 0.0)
        self._start_resident_bytes = 0
        self._start_switches = 0
        self._start_programs_cpu_s = 0.0

    def begin(self) -> None:
        self._start_resident_bytes = self._resident_bytes()
        if self._is_alone:
            self._start_programs_cpu_s = _programs_cpu_s()
        else:
            self._start_switches = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
        self._start = self._clocks.begin()

    def end(self, *, io_s: float = 0.0, probe_s: float = 0.0, exact: bool = True) -> Sample:
        """Return the sample for the run since `begin`.

        If other tasks ran in the process at the same time, this thread also waited for the GIL. That wait would look
        like I/O, so an estimate of it is subtracted from the blocked time.

        Args:
            io_s: The time that the handler spent in `Context.io` blocks.
            probe_s: How long a thread of this process currently waits for the GIL each time it wakes.
            exact: Whether this run happened to overlap with no other task, so that nothing needs to be subtracted.
        """
        wall_s, cpu_s, run_queue_s = self._clocks.since(self._start)
        if self._is_alone:
            cpu_s += _programs_cpu_s() - self._start_programs_cpu_s
        blocked_s = wall_s - cpu_s - run_queue_s
        if probe_s > 0.0 and not exact:
            # Each voluntary context switch is one wakeup, after which the thread had to regain the GIL.
            switches = resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw - self._start_switches
            blocked_s -= probe_s * min(switches, wall_s / probe_s)
        return Sample(
            wall_s=wall_s,
            cpu_s=cpu_s,
            blocked_s=max(0.0, blocked_s),
            run_queue_s=run_queue_s,
            io_s=min(io_s, wall_s),
            memory_bytes=self._resident_bytes() - self._start_resident_bytes,
            exact=exact,
        )

    def close(self) -> None:
        self._clocks.close()
        if self._statm >= 0:
            os.close(self._statm)
            self._statm = -1

    def _resident_bytes(self) -> int:
        """Return resident memory, with the shared pages that `rss_bytes` omits, or 0 if memory is not measured."""
        return int(os.pread(self._statm, 80, 0).split()[1]) * _PAGE_BYTES if self._statm >= 0 else 0


def _programs_cpu_s() -> float:
    """Return the CPU time of this process's children that have ended, with that of their own children."""
    if sys.platform == "win32":
        return 0.0
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
