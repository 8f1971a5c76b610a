"""Reads the memory and CPU limits of this process's control groups.

These include container limits and systemd's MemoryMax= and CPUQuota=. A machine may use cgroup v1 and v2 together. The
limits of parent groups apply too, but inside a container usually only the process's own group is visible.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PROC = Path("/proc/self")
_UNLIMITED_BYTES = 1 << 62  # cgroup v1 reports "no limit" as a number above this


@dataclass(frozen=True, slots=True)
class _MemoryFiles:
    """The names of the files that hold the memory limits and usage in one cgroup version.

    The others are fields of `memory.stat`. `cached` is the reclaimable file pages. `held` is the processes' own pages,
    and shared memory, which includes the files in a tmpfs.
    """

    limits: tuple[str, ...]
    used: str
    cached: str
    held: tuple[str, ...]


_V1 = _MemoryFiles(
    ("memory.limit_in_bytes",), "memory.usage_in_bytes", "total_inactive_file", ("total_rss", "total_shmem")
)
# Above `memory.high`, the group is throttled.
_V2 = _MemoryFiles(("memory.max", "memory.high"), "memory.current", "inactive_file", ("anon", "shmem"))


class ControlGroups:
    """The control groups of this process.

    Membership is read once, because a process is rarely moved. Limits are read on every call, because operators change
    them.
    """

    def __init__(self, proc: Path = PROC) -> None:
        try:
            groups = (proc / "cgroup").read_text().splitlines()
            # A mount point can contain any bytes. The kernel escapes only space, tab, newline and backslash.
            mounts = [os.fsdecode(line) for line in (proc / "mountinfo").read_bytes().split(b"\n") if line]
        except OSError:
            groups = mounts = []
        # Each line is "ID:CONTROLLERS:PATH", where PATH is this process's group. In v2, CONTROLLERS is empty, so the
        # name "" stands for v2 here and in `_parse_mount`.
        group_by_controller = {
            name: path for _, names, path in (line.split(":", 2) for line in groups) for name in names.split(",")
        }
        # Each list holds the directories of this process's group and its parents, innermost first.
        self._v2_directories: list[Path] = []
        self._memory_directories: list[tuple[Path, _MemoryFiles]] = []  # both versions
        self._v1_cpu_directories: list[Path] = []
        for controllers, root, mount_point in map(_parse_mount, mounts):
            # All controllers of one mount share a hierarchy, so these lists are equal and the first is used.
            hierarchies = [
                list(_group_and_parents(root, mount_point, group_by_controller[name]))
                for name in sorted(controllers & group_by_controller.keys())
            ]
            if "" in controllers and "" in group_by_controller:
                self._v2_directories = hierarchies[0]
                self._memory_directories += [(directory, _V2) for directory in hierarchies[0]]
            if "memory" in controllers and hierarchies:
                self._memory_directories += [(directory, _V1) for directory in hierarchies[0]]
            if "cpu" in controllers and hierarchies:
                self._v1_cpu_directories = hierarchies[0]

    def cores(self) -> float | None:
        """Return the smallest CPU quota in cores, or `None` if there is no quota."""
        quotas = [_quota(_read_fields(directory / "cpu.max")) for directory in self._v2_directories]
        quotas += [
            _quota(_read_fields(directory / "cpu.cfs_quota_us") + _read_fields(directory / "cpu.cfs_period_us"))
            for directory in self._v1_cpu_directories
        ]
        return min((quota for quota in quotas if quota is not None), default=None)

    def memory(self) -> Iterator[tuple[int, int]]:
        """Yield `(bytes in use, limit)` for each group that has a memory limit."""
        for directory, files in self._memory_directories:
            limit = _memory_limit(directory, files)
            if limit is not None and (used := _read_fields(directory / files.used)):
                yield int(used[0]) - _memory_stat(directory, files.cached), limit

    def own_held_bytes(self) -> int:
        """Return the anonymous and shared memory of this process's own group, or 0 if that group has no limit."""
        for version in (_V2, _V1):
            own = next((directory for directory, files in self._memory_directories if files is version), None)
            if own is not None and _memory_limit(own, version) is not None:
                return sum(_memory_stat(own, name) for name in version.held)
        return 0

    def cpu_pressure_file(self) -> Path | None:
        """Return the group's `cpu.pressure` file, or `None` if it has none, in which case /proc/pressure applies."""
        if not self._v2_directories:
            return None
        found = self._v2_directories[0] / "cpu.pressure"
        return found if found.is_file() else None


def _memory_limit(directory: Path, files: _MemoryFiles) -> int | None:
    texts = [fields[0] for name in files.limits if (fields := _read_fields(directory / name))]
    return min((int(text) for text in texts if text.isdigit() and int(text) < _UNLIMITED_BYTES), default=None)


def _memory_stat(directory: Path, name: str) -> int:
    stat = _read_fields(directory / "memory.stat")
    return int(stat[stat.index(name) + 1]) if name in stat else 0


def _parse_mount(line: str) -> tuple[frozenset[str], str, Path]:
    """Parse a line of mountinfo into `(controllers, root, mount point)`.

    For cgroup v2 the only controller is "". Other file systems have no controllers.
    """
    before, _, after = line.partition(" - ")
    root, mount_point = before.split(" ")[3:5]
    kind, _, options = after.split(" ", 2)  # the second field, the source, can be empty
    controllers = {"cgroup": frozenset(options.split(",")), "cgroup2": frozenset({""})}.get(kind, frozenset())
    # The kernel writes spaces and other special characters as octal escapes.
    unescaped = re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), mount_point)
    return controllers, root, Path(unescaped)


def _group_and_parents(root: str, mount_point: Path, path: str) -> Iterator[Path]:
    """Yield the group's directory and those of its parents. `root` is the group that is mounted at `mount_point`."""
    inner = path.removeprefix(root) if path.startswith(root) else ""
    directory = mount_point / inner.lstrip("/")
    if ".." in directory.parts or not directory.is_dir():
        directory = mount_point  # `path` is a path on the host, which this container cannot see
    while directory != mount_point:
        yield directory
        directory = directory.parent
    yield mount_point


def _read_fields(path: Path) -> list[str]:
    try:
        return path.read_text().split()
    except OSError:
        return []


def _quota(fields: list[str]) -> float | None:
    """Convert "QUOTA PERIOD" to cores. Return `None` if the quota is "max" or -1."""
    if len(fields) != 2 or not all(field.isdigit() for field in fields) or int(fields[1]) == 0:
        return None
    return int(fields[0]) / int(fields[1])
