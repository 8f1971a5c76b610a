"""Handlers that use memory in different ways. Every amount is bounded, in case the limit does not work."""

import asyncio
import mmap
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

from quorate import Batch, Retry, handler

MEGABYTE = 1_000_000
HELD_S = 60


@handler(retry=Retry(max_attempts=1))
def devour(megabytes):
    """Holds the GIL throughout, so that no thread of the worker could enforce a limit."""
    held = b"x" * (megabytes * MEGABYTE)
    return sum(range(10**10), len(held))


@handler
def devour_in_subprocess(megabytes):
    program = f"import time; held = b'x' * {megabytes * MEGABYTE}; time.sleep({HELD_S})"
    subprocess.run([sys.executable, "-c", program], check=True)


@handler
async def wait_for(path):
    Path(f"{path}.started").touch()
    while not os.path.exists(path):
        await asyncio.sleep(0.01)
    return os.getpid()


@handler
def reserve(megabytes, threads):
    """Reserves address space without using it, as a JVM or a BLAS library does."""
    barrier = threading.Barrier(threads + 1)
    with mmap.mmap(-1, megabytes * MEGABYTE, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS):
        for _ in range(threads):
            threading.Thread(target=barrier.wait).start()
        time.sleep(0.3)
        barrier.wait()
    return Path("/proc/self/oom_score_adj").read_text().strip()


@handler
def share_with_forks(megabytes, forks):
    held = b"x" * (megabytes * MEGABYTE)
    for _ in range(forks):
        if os.fork() == 0:
            time.sleep(1.0)
            os._exit(0)
    for _ in range(forks):
        os.wait()
    return len(held) // MEGABYTE


@handler(batch=Batch(size=12, wait_s=60))
def insert(calls):
    pass
