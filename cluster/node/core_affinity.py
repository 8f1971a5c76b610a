"""Pins the busy threads of a busy node to one CPU core, which `choose_core` selects.

Only one thread runs Python at a time, so a second core gains little. It is also expensive: a record passes through five
threads, and each change of core must fetch it from another core's cache. docs/decisions/0024 has the measurements.
Workers are separate processes and are not pinned.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Mapping, Set
from operator import sub

import psutil

SAMPLE_EVERY_S = 0.5
PIN_ABOVE = 0.6  # pin when the process uses more than this fraction of a core
UNPIN_BELOW = 0.3
MOVE_MARGIN = 0.3  # move only to a core whose load from other processes is lower by at least this much
BUSY_THREAD_SHARE = 0.01  # threads below this fraction of a core stay unpinned, as do the programs that they start


def choose_core(pinned_core: int | None, process_load: float, core_loads: Mapping[int, float]) -> int | None:
    """Return the core for the busy threads, or None to leave them unpinned.

    `pinned_core` is the current choice, and `process_load` is this process's recent CPU use in cores. `core_loads` is
    the use of each allowed core by all processes.
    """
    if len(core_loads) < 2 or process_load < (PIN_ABOVE if pinned_core is None else UNPIN_BELOW):
        return None
    # The load that other processes put on each core.
    others = {core: share - process_load if core == pinned_core else share for core, share in core_loads.items()}
    quietest = min(others, key=lambda core: others[core])
    return pinned_core if pinned_core in others and others[pinned_core] - others[quietest] < MOVE_MARGIN else quietest


class CoreAffinity:
    """Pins this process's threads. Not thread-safe.

    The main thread is never pinned, so its affinity always tells which cores the process may use.
    """

    def __init__(self) -> None:
        self._pinned_core: int | None = None
        self._pinned_threads: set[int] = set()  # IDs of the pinned threads
        self._process = psutil.Process()
        self._sampled_at = 0.0
        self._process_s = 0.0  # CPU time, like the next two
        self._cores_s: list[float] = []
        self._threads_s: dict[int, float] = {}

    def turn(self) -> None:
        """Update the pinning; call this often. Errors are ignored, because pinning is only an optimization."""
        now = time.monotonic()
        elapsed_s = now - self._sampled_at
        if elapsed_s >= SAMPLE_EVERY_S:
            self._sampled_at = now
            with contextlib.suppress(OSError, psutil.Error):
                self._sample_and_pin(elapsed_s)

    def _sample_and_pin(self, elapsed_s: float) -> None:
        """Measure the CPU use since the last sample, choose a core, and pin the threads that were busy."""
        allowed = os.sched_getaffinity(os.getpid())
        cores_s = [sum(core) - core.idle - core.iowait for core in psutil.cpu_times(percpu=True)]
        used_s = list(map(sub, cores_s, self._cores_s))
        process_s = time.process_time()
        pinned_core = choose_core(
            self._pinned_core,
            (process_s - self._process_s) / elapsed_s,
            {core: used_s[core] / elapsed_s for core in allowed if core < len(used_s)},
        )
        self._process_s, self._cores_s = process_s, cores_s
        if pinned_core != self._pinned_core:
            _set_affinity(self._pinned_threads, allowed if pinned_core is None else {pinned_core})
            self._pinned_core = pinned_core
        if pinned_core is None:
            self._pinned_threads, self._threads_s = set(), {}
            return
        threads_s = {each.id: each.user_time + each.system_time for each in self._process.threads()}
        threads_s.pop(os.getpid(), None)  # the main thread's ID is the process ID
        busy = {
            thread
            for thread, time_s in threads_s.items()
            if time_s - self._threads_s.get(thread, time_s) > BUSY_THREAD_SHARE * elapsed_s
        }
        self._threads_s = threads_s
        _set_affinity(busy - self._pinned_threads, {pinned_core})
        self._pinned_threads |= busy


def _set_affinity(threads: Set[int], cores: Set[int]) -> None:
    for thread in threads:
        with contextlib.suppress(OSError):  # the thread has ended, or the core is no longer allowed
            os.sched_setaffinity(thread, cores)
