"""The adaptive concurrency limit of an I/O-bound handler and kind: the Gradient2 algorithm, based on latency.

After each window, the limit L moves toward L x clamp(1.5 x long / short, 0.5, 1) + 4. `short` is the window's mean
latency, and `long` is the mean of the last 120 windows. The limit thus rises while latency is stable, and falls when
the remote service saturates. It starts at 16 and doubles until the first sign of congestion, because linear growth
would take minutes to reach a thousand concurrent one-second calls. It does not change while less than half of it is
used, because the latency then says nothing about the limit.

A handler that is faster than any network round trip calls no remote service, and gets the maximum limit.

A *window* lasts at least one second, or a tenth of that while the limit is doubling, and contains at least ten runs.
"""

from __future__ import annotations

LIMIT_FIRST = 16.0
LIMIT_MIN = 4.0
LIMIT_MAX = 4_096.0
LOCAL_S = 0.0001  # a lower mean latency rules out a network round trip
QUEUE_ALLOWANCE = 4.0  # calls that may queue at the remote service; without them the limit could never rise
TOLERANCE = 1.5
SMOOTHING = 0.2
WINDOW_S = 1.0
WINDOW_START_S = 0.1  # while the limit is doubling
WINDOW_TASKS = 10
FIRST_WINDOWS = 10  # the long-term mean starts as the plain mean of these windows
LONG_WINDOWS = 120  # counted in windows, not tasks, or a busy handler would lose its baseline within a second


class Limiter:
    """Adapts `limit`, an integer between `LIMIT_MIN` and `LIMIT_MAX`, to the measured latency."""

    def __init__(self) -> None:
        self._value = LIMIT_FIRST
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
        window_s = WINDOW_START_S if self._is_slow_start else WINDOW_S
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
