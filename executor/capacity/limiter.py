"""Adapts the concurrency limit of an I/O-bound handler to its latency, with the Gradient2 algorithm.

Each *kind*, a named subset of a handler's tasks, has its own limit. Latency is measured in *windows*, which last at
least one second and contain at least ten runs. After each window, the limit moves part of the way toward a target:

    gradient = clamp(TOLERANCE * long / short, 0.5, 1)
    target = limit * gradient + QUEUE_ALLOWANCE

`short` is the window's mean latency, and `long` is a moving average over about 120 windows. The limit thus rises while
latency is stable, and falls when the remote service saturates. There are three exceptions:

- During *slow start*, windows last a tenth of a second, and the limit doubles from 16 until the first sign of
  congestion. Linear growth would take minutes to reach a thousand concurrent one-second calls.
- The limit does not change while less than half of it is used, because the latency then says nothing about the limit.
- A handler that is faster than any network round trip is *local*: it calls no remote service, and gets the maximum.
"""

from __future__ import annotations

LIMIT_FIRST = 16.0
LIMIT_MIN = 4.0
LIMIT_MAX = 4_096.0
LOCAL_S = 0.0001  # a lower mean latency rules out a network round trip
QUEUE_ALLOWANCE = 4.0  # calls that may queue at the remote service; without them the limit could never rise
TOLERANCE = 1.5  # latency may exceed the long-term mean by this factor before it counts as congestion
SMOOTHING = 0.2  # the fraction of the distance to the target that the limit moves after a window
WINDOW_S = 1.0
SLOW_START_WINDOW_S = 0.1
WINDOW_TASKS = 10
FIRST_WINDOWS = 10  # the long-term mean starts as the plain mean of these windows
LONG_WINDOWS = 120  # counted in windows, not tasks, or a busy handler would lose its baseline within a second


class Limiter:
    """Adapts `limit`, an integer between `LIMIT_MIN` and `LIMIT_MAX`, to the measured latency."""

    def __init__(self) -> None:
        self._value = LIMIT_FIRST  # the learned limit, before rounding
        self._is_slow_start = True
        self._is_local = False
        self._long_s = 0.0  # the long-term mean latency
        # The current window: its start, the total time and number of its runs, and its highest concurrency.
        self._window_start_s: float | None = None
        self._total_s = 0.0
        self._count = 0
        self._peak = 0
        self._windows = 0  # number of windows that have gone into `_long_s`

    @property
    def limit(self) -> int:
        return int(LIMIT_MAX if self._is_local else self._value)

    def add(self, wall_s: float, count: int, running: int, now: float) -> str | None:
        """Record `count` runs that took `wall_s` in total, at a concurrency of `running`.

        Return the reason if the limit has changed, otherwise `None`.
        """
        if self._window_start_s is None:
            self._window_start_s = now
        self._total_s += wall_s
        self._count += count
        self._peak = max(self._peak, running)
        window_s = SLOW_START_WINDOW_S if self._is_slow_start else WINDOW_S
        if self._count < WINDOW_TASKS or now - self._window_start_s < window_s:
            return None
        short_s, peak = self._total_s / self._count, self._peak
        self._window_start_s, self._total_s, self._count, self._peak = now, 0.0, 0, 0
        return self._end_window(max(short_s, 1e-9), peak)

    def timed_out(self) -> str:
        """Halve the limit after a timeout, and return the reason."""
        self._is_slow_start = False
        before = self.limit
        self._value = max(LIMIT_MIN, self._value / 2)
        return f"{before} -> {self.limit}: a task timed out"

    def _end_window(self, short_s: float, peak: int) -> str | None:
        """Adjust the limit to a window's mean latency and peak concurrency. Return the reason if it has changed."""
        # The handler has changed between local work and remote calls.
        if self._is_local != (short_s < LOCAL_S):
            before, self._is_local = self.limit, not self._is_local
            return (
                f"{before} -> {self.limit}: a mean latency of {short_s * 1000:.3g} ms suggests "
                f"{'local' if self._is_local else 'remote'} I/O"
            )
        if self._is_local:
            return None  # keep the learned limit, in case the handler makes remote calls again
        if self._long_s == 0.0:
            self._long_s = short_s
        gradient = min(1.0, max(0.5, TOLERANCE * self._long_s / short_s))
        self._windows += 1
        averaged_windows = self._windows if self._windows <= FIRST_WINDOWS else LONG_WINDOWS
        self._long_s += (short_s - self._long_s) / averaged_windows
        if self._long_s > 2 * short_s:
            self._long_s *= 0.95  # recover quickly from a period of high latency
        if peak < self._value / 2:
            return None
        before = self.limit
        if self._is_slow_start and gradient == 1.0:
            self._value *= 2
        else:
            self._is_slow_start = False
            self._value += SMOOTHING * (self._value * gradient + QUEUE_ALLOWANCE - self._value)
        self._value = min(max(self._value, LIMIT_MIN), LIMIT_MAX)
        if self.limit == before:
            return None
        return (
            f"{before} -> {self.limit}: latency is {short_s * 1000:.3g} ms, long-term mean "
            f"{self._long_s * 1000:.3g} ms, peak concurrency {peak}"
        )
