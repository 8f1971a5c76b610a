"""Reads the memory and CPU limits of this process's control groups.

These include container limits and systemd's MemoryMax= and CPUQuota=. A machine may use cgroup v1 and v2 together. The
limits of parent groups apply too, but inside a container usually only the process's own group is visible.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PROC = Path("/proc/self")
_UNLIMITED_BYTES = 1 << 62  # cgroup v1 reports "no limit" as a number above this


@dataclass(frozen=True, slots=True)
class _Files:
    """The file names of one cgroup version. `cached` is the `memory.stat` field for reclaimable file pages."""

    limits: tuple[str, ...]
    used: str
    cached: str


_V1 = _Files(("memory.limit_in_bytes",), "memory.usage_in_bytes", "total_inactive_file")
_V2 = _Files(("memory.max", "memory.high"), "memory.current", "inactive_file")  # above `high`, the group is throttled


class ControlGroups:
    """The control groups of this process.

    Membership is read once, because a process is rarely moved. Limits are read on every call, because operators change
    them.
    """

    def __init__(self, proc: Path = PROC) -> None:
        try:
            groups = (proc / "cgroup").read_text().splitlines()
            mounts = (proc / "mountinfo").read_text().splitlines()
        except OSError:
            groups = mounts = []
        # Map each controller to this process's group. A line is "ID:CONTROLLERS:PATH", and v2's controller is "".
        paths = {name: path for _, names, path in (line.split(":", 2) for line in groups) for name in names.split(",")}
        # Each list holds the directories (*levels*) of this process's group and its parents, innermost first.
        self._unified: list[Path] = []  # v2
        self._memory: list[tuple[Path, _Files]] = []  # both versions
        self._cpu: list[Path] = []  # v1
        for controllers, root, mount_point in map(_parse_mount, mounts):
            # One list for each controller of this mount. They share a hierarchy, so the first stands for all.
            levels = [
                list(_group_and_parents(root, mount_point, paths[name])) for name in sorted(controllers & paths.keys())
            ]
            if "" in controllers and "" in paths:
                self._unified = levels[0]
                self._memory += [(level, _V2) for level in levels[0]]
            if "memory" in controllers and levels:
                self._memory += [(level, _V1) for level in levels[0]]
            if "cpu" in controllers and levels:
                self._cpu = levels[0]

    def cores(self) -> float | None:
        """Return the smallest CPU quota in cores, or `None` if there is no quota."""
        quotas = [_quota(_read_fields(level / "cpu.max")) for level in self._unified]
        quotas += [
            _quota(_read_fields(level / "cpu.cfs_quota_us") + _read_fields(level / "cpu.cfs_period_us"))
            for level in self._cpu
        ]
        return min((quota for quota in quotas if quota is not None), default=None)

    def memory(self) -> Iterator[tuple[int, int]]:
        """Yield `(bytes in use, limit)` for each group that has a memory limit."""
        for level, files in self._memory:
            found = [
                int(fields[0])
                for name in files.limits
                if (fields := _read_fields(level / name)) and fields[0].isdigit()
            ]
            limits = [limit for limit in found if limit < _UNLIMITED_BYTES]
            if limits and (used := _read_fields(level / files.used)):
                stat = _read_fields(level / "memory.stat")
                cached = int(stat[stat.index(files.cached) + 1]) if files.cached in stat else 0
                yield int(used[0]) - cached, min(limits)

    def cpu_pressure_file(self) -> Path | None:
        """Return the group's `cpu.pressure` file, or `None` if it has none, in which case /proc/pressure applies."""
        if not self._unified:
            return None
        found = self._unified[0] / "cpu.pressure"
        return found if found.is_file() else None


def _parse_mount(line: str) -> tuple[frozenset[str], str, Path]:
    """Parse a line of mountinfo into `(controllers, root, mount point)`.

    For cgroup v2 the only controller is "". Other file systems have no controllers.
    """
    before, _, after = line.partition(" - ")
    root, mount_point = before.split()[3:5]
    kind, _, options = after.split(maxsplit=2)
    controllers = {"cgroup": frozenset(options.split(",")), "cgroup2": frozenset({""})}.get(kind, frozenset())
    # The kernel writes spaces and other special characters as octal escapes.
    unescaped = re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), mount_point)
    return controllers, root, Path(unescaped)


def _group_and_parents(root: str, mount_point: Path, path: str) -> Iterator[Path]:
    """Yield the group's directory and those of its parents. `root` is the group that is mounted at `mount_point`."""
    inner = path.removeprefix(root) if path.startswith(root) else ""
    level = mount_point / inner.lstrip("/")
    if ".." in level.parts or not level.is_dir():
        level = mount_point  # `path` is a path on the host, which this container cannot see
    while level != mount_point:
        yield level
        level = level.parent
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
