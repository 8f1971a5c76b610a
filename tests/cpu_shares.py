"""Gives each of the tests that run side by side, and the broker that they share, an equal share of the CPU.

Linux would otherwise share it among sessions, and every node or broker of a local cluster has its own. Beside a large
cluster, a test with its nodes or compilers in one session would get a tenth of a core, and time out.

Each pytest worker therefore joins a control group, with all processes that it starts. Within that group, each session
gets a subgroup, so that a worker process at nice 10 still yields only to its own node. This needs a writable cgroup v1
CPU controller, and does nothing without one.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Iterator
from pathlib import Path

CONTROLLER = Path("/sys/fs/cgroup/cpu")
SORT_EVERY_S = 0.3


def join(group: Path, pid: int) -> None:
    """Move a process to the subgroup of its session, and create both groups if necessary."""
    with contextlib.suppress(OSError):
        if (group.parent / "cpu.shares").exists():
            subgroup = group / str(os.getsid(pid))
            subgroup.mkdir(parents=True, exist_ok=True)
            (subgroup / "cgroup.procs").write_text(str(pid))


def use_idle_time_only(group: Path) -> None:
    """Give this process, which must have its own session, the lowest priority in each way that the kernel offers."""
    os.nice(19)
    for path, value in ((Path("/proc/self/autogroup"), 19), (group / "cpu.shares", 2), (group / "cpu.idle", 1)):
        with contextlib.suppress(OSError):
            path.write_text(str(value))


@contextlib.contextmanager
def managed_groups(name: str, *, has_workers: bool) -> Iterator[Path]:
    """Yield how the paths of a run's groups must start. Keep their subgroups up to date, and finally remove them."""
    prefix, is_over = _own_group() / name, threading.Event()

    def keep_sorted() -> None:
        while has_workers and not is_over.wait(SORT_EVERY_S):
            for group in prefix.parent.glob(f"{name}-*"):
                _sort_sessions(group)

    thread = threading.Thread(target=keep_sorted, name="cpu-shares", daemon=True)
    thread.start()
    try:
        yield prefix
    finally:
        is_over.set()
        thread.join()
        for group in prefix.parent.glob(f"{name}-*"):
            _sort_sessions(group)
            with contextlib.suppress(OSError):
                group.rmdir()


def _own_group() -> Path:
    """Return this process's group. The new groups lie inside it, so that its limits still apply."""
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if "cpu" in controllers.split(","):
                return CONTROLLER / path.lstrip("/")
    return CONTROLLER


def _sort_sessions(group: Path) -> None:
    """Move the processes that have started a session to its subgroup, and remove the subgroups of ended sessions."""
    for subgroup in group.glob("[0-9]*"):
        with contextlib.suppress(OSError):  # a process may end at any time; the next pass moves the others
            pids = [int(pid) for pid in (subgroup / "cgroup.procs").read_text().split()]
            if not pids and not Path("/proc", subgroup.name).exists():
                subgroup.rmdir()
            for pid in pids:
                if str(os.getsid(pid)) != subgroup.name:
                    join(group, pid)
