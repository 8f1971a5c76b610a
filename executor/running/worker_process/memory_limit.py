"""Measures the memory of worker processes, so that their parent (the fork server) can kill those above the limit.

The kernel offers no suitable limit. A control group per worker needs privileges that a container lacks. `RLIMIT_AS` and
`RLIMIT_DATA` count memory that is reserved but not used, such as thread stacks and the buffers of a JVM or OpenBLAS.
Polling counts only memory that is in use, but a worker can exceed the limit by what it allocates between two checks.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator
from pathlib import Path

from quorate.executor.running.worker_process.orphans import orphans
from quorate.executor.running.worker_process.process_tree import descendants, resident_bytes

CHECK_S = 0.025  # interval between checks; a thread fills about 50 MB of new pages in this time
SUBPROCESSES_S = 0.25  # interval between scans for subprocesses, which cost much more
OOM_SCORE_MAX = "1000"


class MemoryWatch:
    """Sums each worker's resident memory, its shared memory, and the memory of all its descendants."""

    def __init__(self) -> None:
        self._next_scan_s = 0.0
        self._previous_subprocesses: Collection[int] = ()  # the subprocesses that the last scan found

    def measure(self, workers: Collection[int], now: float) -> dict[int, int]:
        """Return the bytes in use by worker pid. Shared memory and subprocesses count only every `SUBPROCESSES_S`."""
        used = {pid: resident_bytes(pid) for pid in workers}
        if workers and now >= self._next_scan_s:
            self._next_scan_s = now + SUBPROCESSES_S
            worker_of = dict(_subprocesses(workers))
            for pid in workers:
                used[pid] += _field_bytes(f"/proc/{pid}/status", b"RssShmem:")
            # A new subprocess is skipped: between `vfork` and `exec`, it reports its parent's memory as its own.
            for pid in worker_of.keys() & self._previous_subprocesses:
                # Only private pages count, so that those inherited through `fork` do not count twice.
                private = _field_bytes(f"/proc/{pid}/smaps_rollup", b"Private_Dirty:")
                used[worker_of[pid]] += private or resident_bytes(pid)  # gVisor lacks that file
            self._previous_subprocesses = worker_of.keys()
        return used


def prefer_as_oom_victim(pid: int) -> None:
    """Ask the kernel to kill this worker rather than its node if they run out of memory together."""
    with contextlib.suppress(OSError):
        Path(f"/proc/{pid}/oom_score_adj").write_text(OOM_SCORE_MAX)


def _subprocesses(workers: Collection[int]) -> Iterator[tuple[int, int]]:
    """Yield `(pid, worker's pid)` for the workers' descendants, including those whose parent has exited."""
    adopted = [(process.pid, worker) for process, worker in orphans(workers) if worker is not None]
    yield from adopted
    for root, worker in (*adopted, *zip(workers, workers, strict=True)):
        yield from ((process.pid, worker) for process in descendants(root))


def _field_bytes(path: str, name: bytes) -> int:
    try:
        fields = Path(path).read_bytes().split()
        return int(fields[fields.index(name) + 1]) * 1024
    except (OSError, ValueError):
        return 0
