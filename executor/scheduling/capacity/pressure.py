"""Detects when the machine is short of memory or CPU.

While memory is short, the executor accepts no tasks and adds no slots. While CPU is short, it *closes* slots to long
tasks, one at a time, and reopens them once the pressure has dropped. Each condition starts at a higher threshold than
it ends at, to avoid flapping.

High CPU pressure alone closes no slot. The executor's own thread must also *lag*, which means that the iterations of
its main loop, called *turns*, start late.
"""

from __future__ import annotations

import sys
from collections import deque

from quorate.executor.values.stats import MemoryUse

MEMORY_SHARE_MAX = 0.8  # memory pressure starts above this share of the memory limit
MEMORY_SHARE_LOW = 0.75  # memory pressure ends at this share
# CPU pressure is the percentage of time in which a process waited for a core (Linux PSI, "some avg10").
CPU_PRESSURE_MAX = 40.0  # above this, slots are closed if the thread also lags
CPU_PRESSURE_LOW = 20.0  # below this, closed slots are gradually reopened
LAG_S_MAX = 0.02  # the highest acceptable p99 lag of the executor's thread; its lag delays every task
LAGS_KEPT = 200  # the p99 is computed from this many recent samples
TURN_S = 0.05  # the expected interval between turns of the executor's thread
CALM_S = 30.0  # closing a slot waits this long after the last change; reopening one needs this long of low pressure
LONG_MIN = 2  # CPU pressure never reduces the slots for long tasks below this


class Pressure:
    """Tracks memory and CPU pressure.

    Attributes:
        base_bytes: The memory in use without the programs of running tasks.
        closed_long_slots: The number of closed slots for long tasks.
    """

    def __init__(self) -> None:
        self.is_short_of_memory = False
        self.memory = MemoryUse(0, sys.maxsize)
        self.base_bytes = self._last_base_bytes = 0
        self.closed_long_slots = 0
        self._lags_s: deque[float] = deque(maxlen=LAGS_KEPT)
        self._last_turn_at_s: float | None = None  # None if the executor was idle in its last turn
        self._lag_recorded_at_s = 0.0  # at most one lag is recorded per `TURN_S`, however frequent the turns are
        self._calm_since_s: float | None = None  # start of the wait to reopen a slot; None unless CPU pressure is low
        self._changed_s = 0.0  # when a slot was last closed or reopened

    def record_base(self, base_bytes: int) -> None:
        """Keep the higher of two readings, because a reading is too low if programs have ended since a heartbeat."""
        self.base_bytes, self._last_base_bytes = max(0, base_bytes, self._last_base_bytes), base_bytes

    def record_turn(self, now: float, *, is_busy: bool) -> None:
        """Record a turn of the executor's thread. While it is busy, any interval beyond `TURN_S` counts as lag."""
        if self._last_turn_at_s is not None and now - self._last_turn_at_s >= TURN_S:
            self._lags_s.append(now - self._last_turn_at_s - TURN_S)
            self._lag_recorded_at_s = now
        elif now - self._lag_recorded_at_s >= TURN_S:  # the turn is on time, or follows an idle one
            self._lags_s.append(0.0)
            self._lag_recorded_at_s = now
        self._last_turn_at_s = now if is_busy else None

    @property
    def lag_s(self) -> float:
        """The p99 lag of the executor's thread, in seconds."""
        if not self._lags_s:
            return 0.0
        return sorted(self._lags_s)[int(len(self._lags_s) * 0.99)]

    def update(self, memory: MemoryUse, cpu_pressure: float, long_slots: int, now: float) -> list[tuple[str, str]]:
        """Update the state from new readings of memory use and CPU pressure.

        `long_slots` is the number of slots that long tasks may currently use. Returns `(decision, reason)` for each
        resulting change.
        """
        changes: list[tuple[str, str]] = []
        was_short, self.memory = self.is_short_of_memory, memory
        self.is_short_of_memory = memory.share > (MEMORY_SHARE_LOW if was_short else MEMORY_SHARE_MAX)
        if was_short != self.is_short_of_memory:
            decision = "stop accepting tasks and adding slots" if not was_short else "resume accepting tasks"
            changes.append((decision, f"memory in use: {memory.share:.0%} of the limit"))
        changes += self._adjust_long_slots(cpu_pressure, long_slots, now)
        return changes

    def _adjust_long_slots(self, cpu_pressure: float, long_slots: int, now: float) -> list[tuple[str, str]]:
        """Close or reopen at most one slot, and return `(decision, reason)` for the change, if any."""
        if cpu_pressure >= CPU_PRESSURE_LOW:
            self._calm_since_s = None
        elif self._calm_since_s is None:
            self._calm_since_s = now
        lag_s = self.lag_s
        before = self.closed_long_slots
        if cpu_pressure > CPU_PRESSURE_MAX and lag_s > LAG_S_MAX and now - self._changed_s >= CALM_S:
            if long_slots > LONG_MIN:
                self.closed_long_slots += 1
        elif self.closed_long_slots and self._calm_since_s is not None and now - self._calm_since_s >= CALM_S:
            self.closed_long_slots -= 1
            self._calm_since_s = now
        if self.closed_long_slots == before:
            return []
        self._changed_s = now
        verb = "remove" if self.closed_long_slots > before else "restore"
        why = f"CPU pressure is {cpu_pressure:.0f}%, and the p99 lag of the executor thread is {lag_s * 1000:.0f} ms"
        return [(f"{verb} one slot for long tasks", why)]
