"""Measures available cores, memory use and CPU pressure. Gauges are read at most once per second."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path

import psutil

from quorate.executor.running.system.control_groups import ControlGroups
from quorate.executor.values.stats import MemoryUse

PRESSURE = Path("/proc/pressure/cpu")


def cores(groups: ControlGroups | None = None) -> int:
    """Return the number of cores that CPU affinity and cgroup quotas allow this process, at least 1."""
    count = len(os.sched_getaffinity(0))
    quota = (groups or ControlGroups()).cores()
    return max(1, count if quota is None else min(count, round(quota)))


class Gauges:
    """Reads memory use and CPU pressure, taking this process's control groups and the user's `memory_mb` into account."""

    def __init__(self, groups: ControlGroups | None = None, memory_mb: int | None = None) -> None:
        self._groups = groups or ControlGroups()
        self._memory_mb = memory_mb
        self._pressure = self._groups.cpu_pressure_file() or PRESSURE
        self._memory = MemoryUse(0, sys.maxsize)

    def memory(self, runners_bytes: int) -> MemoryUse:
        """Return the memory that this process, its workers and their programs use. The last two have `runners_bytes`.

        Of all limits, the one with the largest share in use is returned. Usage is the smaller of two values: the
        processes' total RSS, which counts shared pages repeatedly, and all memory in use, which includes other
        programs. In a container or service with a limit, all of its processes and its shared memory count, because
        they are charged to that limit.

        If measuring fails, for example without a free file descriptor, the previous value is returned.
        """
        with suppress(OSError, psutil.Error):
            rss_bytes = runners_bytes + psutil.Process().memory_info().rss
            own_bytes = max(rss_bytes, self._groups.own_held_bytes())
            machine = psutil.virtual_memory()
            limits = [(machine.total - machine.available, machine.total), *self._groups.memory()]
            limits.append((rss_bytes, (self._memory_mb or 0) << 20))
            uses = (MemoryUse(min(own_bytes, used), limit) for used, limit in limits if limit > 0)
            self._memory = max(uses, key=lambda use: use.share)
        return self._memory

    def cpu_pressure(self) -> float:
        """Return the percentage of the last 10 s in which a process waited for a core, or 0.0 if unavailable."""
        try:
            first = self._pressure.read_text().splitlines()[0]
            return float(first.split("avg10=")[1].split()[0])
        except (OSError, ValueError, IndexError):
            return 0.0
