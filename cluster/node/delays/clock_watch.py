"""Detects jumps of the wall clock, which make delayed tasks run early or late."""

from __future__ import annotations

# The clocks are compared every 0.25 s. Gradual NTP corrections shift them by about a thousandth of this threshold.
JUMP_S = 0.1


class ClockWatch:
    """Compares the wall clock with the monotonic one, which cannot be set."""

    def __init__(self, wall_s: float, monotonic_s: float) -> None:
        self._ahead_s = wall_s - monotonic_s

    def jumped_s(self, wall_s: float, monotonic_s: float) -> float:
        """Return how far the wall clock has jumped since the last call: negative if backward, or 0.0 if not at all."""
        ahead_s = wall_s - monotonic_s
        jumped_s, self._ahead_s = ahead_s - self._ahead_s, ahead_s
        return jumped_s if abs(jumped_s) >= JUMP_S else 0.0
