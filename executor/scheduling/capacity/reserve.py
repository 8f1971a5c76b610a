"""Computes the reserve: R, the number of a pool's W worker slots that only short tasks may use.

    R = max(1, floor(r_s), min(ceil(r_s + sqrt(r_s)), W - ceil(r_l / 0.9)))      and at most W - 1

r_s and r_l are the seconds of short and long work that arrive per second. Short tasks get their mean demand plus a
square-root margin for bursts. Only that margin is given up when long tasks could not otherwise keep up.
"""

from __future__ import annotations

import math

WINDOW_S = 5.0
LONG_LOAD_MAX = 0.9  # maximum utilization of the slots for long tasks; above it, waits grow steeply
NEW_WEIGHT = 0.5  # weight of the latest window in the arrival rates


def reserve(*, slots: int, short: float, long: float) -> int:
    """Return R for W = `slots`. `short` and `long` are seconds of arriving work per second."""
    # Subtracting 1e-9 keeps a floating-point error from rounding a whole number up.
    wanted = math.ceil(short + math.sqrt(short) - 1e-9)
    bound = slots - math.ceil(long / LONG_LOAD_MAX - 1e-9)  # the largest reserve at which long tasks keep up
    return max(1, min(max(math.floor(short), min(wanted, bound)), slots - 1))


class Arrivals:
    """Decaying arrival rates of short and long work, in seconds per second, updated every five seconds."""

    def __init__(self) -> None:
        # The seconds of work that have arrived in the current window, and the time at which it started.
        self._short_s = 0.0
        self._long_s = 0.0
        self._since_s: float | None = None
        self.short = 0.0
        self.long = 0.0

    def add(self, work_s: float, *, is_long: bool) -> None:
        if is_long:
            self._long_s += work_s
        else:
            self._short_s += work_s

    def update_rates(self, now: float) -> bool:
        """Update the rates if a window has ended, and return whether it has."""
        if self._since_s is None:
            self._since_s = now
            return False
        elapsed_s = now - self._since_s
        if elapsed_s < WINDOW_S:
            return False
        weight = 1.0 if self.short == self.long == 0.0 else NEW_WEIGHT
        self.short += weight * (self._short_s / elapsed_s - self.short)
        self.long += weight * (self._long_s / elapsed_s - self.long)
        self._short_s = self._long_s = 0.0
        self._since_s = now
        return True
