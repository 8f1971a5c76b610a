"""Pins the busy threads of a busy node to one CPU core (shell around `choose_core`).

Only one thread runs Python at a time, so a second core gains little. It is also expensive: a record passes through five
threads, and each change of core must fetch it from another core's cache. docs/decisions/0024 has the measurements.
Workers are separate processes and are not pinned.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Mapping, Set
from operator import sub

import psutil

LOOK_EVERY_S = 0.5
GATHER_ABOVE = 0.6  # pin when the process uses more than this fraction of a core
SPREAD_BELOW = 0.3
MOVE_FOR = 0.3  # move if other processes use this much less of another core
IS_BUSY = 0.01  # threads below this fraction of a core stay unpinned, as do the programs that they start


def choose_core(home: int | None, own: float, busy: Mapping[int, float]) -> int | None:
    """Return the core for the busy threads, or None to leave them unpinned.

    `home` is the current core, and `own` is this process's recent CPU use in cores. `busy` is the use of each allowed
    core by all processes.
    """
    if len(busy) < 2 or own < (GATHER_ABOVE if home is None else SPREAD_BELOW):
        return None
    others = {core: share - own if core == home else share for core, share in busy.items()}
    quietest = min(others, key=lambda core: others[core])
    return home if home in others and others[home] - others[quietest] < MOVE_FOR else quietest


class CoreAffinity:
    """Pins this process's threads. The main thread stays unpinned, to show the allowed cores. Not thread-safe."""

    def __init__(self) -> None:
        self._home: int | None = None
        self._kept: set[int] = set()  # IDs of the pinned threads
        self._process = psutil.Process()
        self._looked_at = 0.0
        self._own_s = 0.0  # CPU time, like the next two
        self._cores_s: list[float] = []
        self._threads_s: dict[int, float] = {}

    def turn(self) -> None:
        """Update the pinning; call this often. Errors are ignored, because pinning is only an optimization."""
        now = time.monotonic()
        passed_s = now - self._looked_at
        if passed_s >= LOOK_EVERY_S:
            self._looked_at = now
            with contextlib.suppress(OSError, psutil.Error):
                self._look(passed_s)

    def _look(self, passed_s: float) -> None:
        allowed = os.sched_getaffinity(os.getpid())
        cores_s = [sum(core) - core.idle - core.iowait for core in psutil.cpu_times(percpu=True)]
        used_s = list(map(sub, cores_s, self._cores_s))
        own_s = time.process_time()
        home = choose_core(
            self._home,
            (own_s - self._own_s) / passed_s,
            {core: used_s[core] / passed_s for core in allowed if core < len(used_s)},
        )
        self._own_s, self._cores_s = own_s, cores_s
        if home != self._home:
            _keep(self._kept, allowed if home is None else {home})
            self._home = home
        if home is None:
            self._kept, self._threads_s = set(), {}
            return
        threads_s = {each.id: each.user_time + each.system_time for each in self._process.threads()}
        threads_s.pop(os.getpid(), None)
        busy = {
            thread
            for thread, time_s in threads_s.items()
            if time_s - self._threads_s.get(thread, time_s) > IS_BUSY * passed_s
        }
        self._threads_s = threads_s
        _keep(busy - self._kept, {home})
        self._kept |= busy


def _keep(threads: Set[int], cores: Set[int]) -> None:
    for thread in threads:
        with contextlib.suppress(OSError):  # the thread has ended, or the core is no longer allowed
            os.sched_setaffinity(thread, cores)
