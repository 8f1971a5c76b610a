"""Measures available cores, memory use and CPU pressure. Gauges are read at most once per second."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import psutil

from quorate.executor.system.control_groups import ControlGroups

PRESSURE = Path("/proc/pressure/cpu")


def cores(groups: ControlGroups | None = None) -> int:
    """Return the number of cores that CPU affinity and cgroup quotas allow this process, at least 1."""
    count = len(os.sched_getaffinity(0))
    quota = (groups or ControlGroups()).cores()
    return max(1, count if quota is None else min(count, round(quota)))


class Gauges:
    """Reads memory use and CPU pressure, taking this process's control groups into account."""

    def __init__(self, groups: ControlGroups | None = None) -> None:
        self._groups = groups or ControlGroups()
        self._pressure = self._groups.cpu_pressure_file() or PRESSURE
        self._share = 0.0

    def memory_share(self, runners_bytes: int) -> float:
        """Return the fraction of the memory limit that this process and its workers (`runners_bytes` of RSS) use.

        The machine and each control group have a limit, and the largest fraction is returned. Usage is the smaller of
        two values: the processes' total RSS, which counts shared pages repeatedly, and all memory in use, which
        includes other programs. If measuring fails, for example without a free file descriptor, the previous value is
        returned.
        """
        with suppress(OSError, psutil.Error):
            own_bytes = runners_bytes + psutil.Process().memory_info().rss
            machine = psutil.virtual_memory()
            limits = [(machine.total - machine.available, machine.total), *self._groups.memory()]
            self._share = max(min(own_bytes, used) / limit for used, limit in limits if limit > 0)
        return self._share

    def cpu_pressure(self) -> float:
        """Return the percentage of the last 10 s in which a process waited for a core, or 0.0 if unavailable."""
        try:
            first = self._pressure.read_text().splitlines()[0]
            return float(first.split("avg10=")[1].split()[0])
        except (OSError, ValueError, IndexError):
            return 0.0
