"""Virtual time for the simulation: the event queue, and each node's clocks.

`Timeline` jumps from one action to the next, and breaks ties by scheduling order, so a run depends only on its seed.
Each node has its own `NodeClock`. Monotonic clocks start at different values, so that comparing two of them fails, and
wall clocks can jump. Both advance by the cost of the node's work; otherwise a retry storm would be free and go
unnoticed.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field

WALL_AT_START_S = 1_750_000_000.0
READING_S = 0.5e-6  # reading the clock costs time, so that a loop that polls it ends


class Timeline:
    """A queue of actions, ordered by time and then by scheduling order."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.actions_done = 0
        self._heap: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence = 0

    def at(self, time_s: float, action: Callable[[], None]) -> None:
        """`action` runs at `time_s`, or next if that has passed."""
        self._sequence += 1
        heapq.heappush(self._heap, (max(time_s, self.now_s), self._sequence, action))

    def after(self, delay_s: float, action: Callable[[], None]) -> None:
        self.at(self.now_s + delay_s, action)

    def run_until(self, end_s: float) -> None:
        """Run all actions up to and including `end_s`, including those that are scheduled along the way."""
        heap = self._heap
        while heap and heap[0][0] <= end_s:
            self.now_s, _, action = heapq.heappop(heap)
            self.actions_done += 1
            action()
        self.now_s = end_s


@dataclass(slots=True, kw_only=True)
class NodeClock:
    """One node's view of time. `spent_s` is what its present step has cost so far."""

    timeline: Timeline
    boot_s: float
    wall_offset_s: float = 0.0
    slowness: float = 1.0  # 10 = this node's processor is ten times slower
    spent_s: float = field(default=0.0)

    def monotonic(self) -> float:
        self.spent_s += READING_S
        return self.boot_s + self.timeline.now_s + self.spent_s

    def wall(self) -> float:
        return WALL_AT_START_S + self.timeline.now_s + self.spent_s + self.wall_offset_s

    def compute(self, seconds: float) -> None:
        """Spend CPU time, scaled by `slowness`."""
        self.spent_s += seconds * self.slowness

    def wait(self, seconds: float) -> None:
        """Spend time waiting for a device, regardless of `slowness`."""
        self.spent_s += seconds

    def now_s(self) -> float:
        """Return the simulation's time within the current step. Code under test must not use this."""
        return self.timeline.now_s + self.spent_s
