"""Counts the runs of tasks cheaply, in one memory-mapped file per worker process.

The workers of other task queues import this module in their own virtual environments, so it must depend only on the
standard library. The files are in the directory $BENCH_COUNTS.
"""

from __future__ import annotations

import mmap
import os
import struct
import threading
import time
from pathlib import Path

ORDINARY_S = 0.02
WAITS = "waits"  # the file that `steady_task` writes
_COUNT = struct.Struct("<Q")
_lock = threading.Lock()
_mapped: dict[int, mmap.mmap] = {}  # by process ID, so that a forked worker gets its own file


def count_run() -> None:
    """Increment this process's counter. This is the benchmark's task."""
    with _lock:
        counts = _mapped.get(os.getpid())
        if counts is None:
            counts = _mapped[os.getpid()] = _map(Path(os.environ["BENCH_COUNTS"]) / str(os.getpid()))
        _COUNT.pack_into(counts, 0, _COUNT.unpack_from(counts, 0)[0] + 1)


def _map(file: Path) -> mmap.mmap:
    """Create `file` with a count of zero, and map it into memory."""
    with file.open("wb+") as opened:
        opened.write(bytes(_COUNT.size))
        opened.flush()
        return mmap.mmap(opened.fileno(), _COUNT.size)


def runs(directory: Path) -> int:
    """Return the total number of runs in all processes."""
    counts = (file.read_bytes() for file in directory.iterdir())
    return sum(_COUNT.unpack(one)[0] for one in counts if len(one) == _COUNT.size)


def ordinary_task() -> int:
    """Wait for `ORDINARY_S`, count the run and return a value. This is the task of `bench.ordinary`."""
    time.sleep(ORDINARY_S)
    count_run()
    return 1


def steady_task(submitted_s: float, run_s: float) -> int:
    """Log the time since the submit, wait, and return a value. This is the task of `bench.steady`."""
    with (Path(os.environ["BENCH_COUNTS"]) / WAITS).open("a") as waits:
        print(time.time() - submitted_s, file=waits)
    time.sleep(run_s)
    return 1
