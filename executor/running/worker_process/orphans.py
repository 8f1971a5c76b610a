"""Finds, for the fork server, the programs whose parent has exited, and kills those of a worker that has ended.

Killing a worker's process group misses programs in another group, such as those under `timeout`. The fork server
therefore adopts all orphans among its descendants. An environment variable shows which worker each one came from.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path

from quorate.executor.running.worker_process.process_tree import Process, children, kill_trees, read_process

WORKER_VARIABLE = "_QUORATE_WORKER"
_WORKER = re.compile(rb"(?:^|\0)%b=(\d+)\0" % WORKER_VARIABLE.encode())


def mark_worker() -> None:
    """In a new worker, set the variable that its programs inherit."""
    os.environ[WORKER_VARIABLE] = str(os.getpid())


def orphans(workers: Collection[int]) -> Iterator[tuple[Process, int | None]]:
    """Yield each adopted process, with the one of the `workers` that it came from, or `None`."""
    for process in filter(None, map(read_process, set(children(os.getpid())).difference(workers))):
        origins = []
        with contextlib.suppress(OSError):
            origins.append(os.getpgid(process.pid))
            origins += map(int, _WORKER.findall(Path(f"/proc/{process.pid}/environ").read_bytes()))
        yield process, next((pid for pid in origins if pid in workers), None)


def kill_orphans(ended: int, living: Collection[int]) -> None:
    """Kill the orphans that do not belong to a living worker. `ended` is a worker that has not been reaped yet."""
    seen = {ended}
    # A process that exits by itself in the meantime leaves new orphans.
    while found := [process for process, worker in orphans(living) if worker is None and process.pid not in seen]:
        seen.update(process.pid for process in found)
        kill_trees(found)


def reap_orphans(workers: Collection[int]) -> None:
    """Release the adopted processes that have exited."""
    with contextlib.suppress(ChildProcessError):
        while (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) and ended.si_pid not in workers:
            os.waitpid(ended.si_pid, 0)
