"""Reads a thread's wall time, CPU time and run queue time (its wait for a core) as one consistent snapshot.

A thread can be preempted between two clock reads, so that only one of them includes the wait. On a busy machine, a
sleep of 100 ms could then appear to last 40 ms. Preemption takes far longer than a reading, so it is detected and the
reading is repeated.

The run queue time comes from `/proc/self/task/<id>/schedstat`, and is 0 if that file is missing. The file is read
without releasing the GIL, because regaining it could add milliseconds at each end of a measured task.
"""

from __future__ import annotations

import ctypes
import math
import os
import threading
import time
from typing import NamedTuple

SLOW_READING_S = 20e-6  # a reading takes about 3 µs; one this slow was preempted or had cache misses
READINGS_MAX = 4  # bounds the retries on a machine where every reading is slow
_FILE_BYTES = 80  # three numbers


class Clocks(NamedTuple):
    """A reading of the clocks, or the difference between two readings."""

    wall_s: float
    cpu_s: float
    run_queue_s: float


class ThreadClocks:
    """The clocks of the thread that creates this object. Only that thread may read them."""

    def __init__(self) -> None:
        self._descriptor = open_if_exists(f"/proc/self/task/{threading.get_native_id()}/schedstat")
        self._content = ctypes.create_string_buffer(_FILE_BYTES)
        if self._descriptor >= 0:
            self._read = ctypes.PyDLL(None).pread  # `os.pread` would release the GIL
            self._read.argtypes = (ctypes.c_int, ctypes.c_void_p, ctypes.c_size_t, ctypes.c_long)

    def begin(self) -> Clocks:
        """Read the clocks at the start of a measurement.

        If every reading is slow, use the fastest, because a wait for a core during it would be charged to the task.
        """
        fastest_s = math.inf
        for _ in range(READINGS_MAX):
            started_s = time.perf_counter()
            run_queue_s = self._run_queue_s()
            cpu_s = time.thread_time()
            wall_s = time.perf_counter()
            if wall_s - started_s < fastest_s:
                fastest_s, best = wall_s - started_s, Clocks(wall_s, cpu_s, run_queue_s)
            if fastest_s < SLOW_READING_S:
                break
        return best

    def since(self, start: Clocks) -> Clocks:
        """Return the times elapsed since `start`, excluding any preemption during this reading."""
        ended_s = reading_started_s = time.perf_counter()
        cpu_s = time.thread_time()
        for _ in range(READINGS_MAX):
            run_queue_s = self._run_queue_s()
            reading_ended_s = time.perf_counter()
            if reading_ended_s - reading_started_s < SLOW_READING_S:
                break
            reading_started_s = reading_ended_s  # it was slow, so the thread may have been preempted; read again
        # Assume that the slow readings were spent waiting for a core. That wait came after `ended_s`, so subtract it.
        run_queue_s -= reading_started_s - ended_s
        return Clocks(ended_s - start.wall_s, cpu_s - start.cpu_s, max(0.0, run_queue_s - start.run_queue_s))

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _run_queue_s(self) -> float:
        if self._descriptor < 0:
            return 0.0
        self._read(self._descriptor, self._content, _FILE_BYTES, 0)
        return int(self._content.value.split()[1]) / 1e9  # the second number is the wait in nanoseconds


def open_if_exists(path: str) -> int:
    """Open a file for reading and return its descriptor, or -1 if it cannot be opened."""
    try:
        return os.open(path, os.O_RDONLY)
    except OSError:
        return -1
