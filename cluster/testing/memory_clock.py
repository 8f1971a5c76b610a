"""The clock of an in-memory cluster: the system clock plus an offset that the test controls."""

from __future__ import annotations

import math
import time
from datetime import datetime


class MemoryClock:
    """A clock that starts at `now`, by default the current time, and keeps running."""

    def __init__(self, now: datetime | None = None) -> None:
        self._ahead_s = 0.0 if now is None else now.timestamp() - time.time()

    def wall_ms(self) -> int:
        """Return the time, rounded up so that a task due in five seconds is due after advancing by five."""
        return math.ceil((time.time() + self._ahead_s) * 1000)

    def monotonic(self) -> float:
        return time.monotonic() + self._ahead_s

    def move_to(self, moment_ms: int) -> None:
        """Move the clock forward to `moment_ms`. It never moves backward."""
        self._ahead_s += max(0, moment_ms - self.wall_ms()) / 1000
