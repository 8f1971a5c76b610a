"""Limits the concurrency of an I/O-bound handler, but only where an experiment shows that the limit costs nothing.

A handler starts without a limit. Its runs are measured in *windows*. *Goodput* is the number of successful runs per
second, and *efficiency* is the goodput per running task. Goodput divided by the best known efficiency is the *usable*
concurrency: the number of calls that would achieve the same goodput if none of them had to wait.

A concurrency above twice the usable one suggests a saturated service. However, the calls may just have become slower,
so it only starts a *probe*, which lowers the limit to the usable concurrency for one window:

- If the goodput holds, the service is saturated, and the probe's limit stays.
- If the goodput falls, the earlier limit returns, and the probe's efficiency becomes the best known one.

The first probes go lower and lower until one fails, because even the best efficiency so far may include some waiting.
Only a probe lowers the limit. Any window raises it to `HEADROOM` times the usable concurrency, so it grows
exponentially once the service has more capacity. A limit is removed if the tasks that fill it stop ending: a few very
long runs must not hold back all others.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from enum import Enum, auto

LIMIT_MIN = 4
LIMIT_MAX = 4_096  # a limit that grows beyond this is removed
HEADROOM = 1.5
SUSPECT_FACTOR = 2.0  # a concurrency of this multiple of the usable one starts a probe
GOODPUT_KEPT = 0.8  # a probe succeeds if this share of the goodput remains; a higher share would drown in noise
PROBE_DIVISOR_MAX = 8  # bounds the goodput that a failed probe loses
RECHECK_WINDOWS = 50  # a limit that holds tasks back is probed this often, because the best efficiency gets outdated
QUIET_WINDOWS = 10  # the pause after a probe in which no run succeeded
SETTLING_WINDOWS_MAX = 4
WINDOW_RUNS = 50  # a window also spans two runs per running task, so that it sees slow runs as well as fast ones
WINDOW_S = 0.25
# Tasks have stalled if fewer runs end in the time that a window should take, or in `STALL_S` if that is longer.
STALL_RUNS = 2
STALL_S = 10.0
FIRST_RUNS = 16  # these start ahead of any queue, so they give the first estimate of the best efficiency
LOCAL_EFFICIENCY = 1_000.0  # runs of under a millisecond are limited by this node, not by a remote service


class _Phase(Enum):
    WATCHING = auto()
    CONFIRMING = auto()  # measuring the goodput that the probe is compared with
    DRAINING = auto()  # still measuring it, until the concurrency has fallen to the probe's limit
    SETTLING = auto()  # waiting for most runs from before the probe, which may hang until their timeout
    PROBING = auto()


@dataclass(slots=True)
class _Window:
    """The totals of one window. `busy_s` is the time that all tasks together have run during it."""

    started_s: float
    busy_s: float = 0.0
    ended: int = 0
    succeeded: int = 0


class Limiter:
    """The adaptive limit of one queue. Report its runs, and call `update` after them and at least once per second.

    Attributes:
        limit: The highest number of tasks that may run concurrently, or `None`.
    """

    def __init__(self) -> None:
        self.limit: int | None = None
        self._running = 0
        self._counted_s = 0.0  # until when the running tasks have been added to the window
        self._window = _Window(0.0)
        self._phase = _Phase.WATCHING
        self._best = 0.0  # the best known efficiency
        self._best_ever = 0.0  # unlike `_best`, no probe lowers this
        self._first_runs = _FirstRuns()
        self._windows_since_probe = 0
        self._is_descending = False  # no probe has failed since the limit was set
        self._usable_saturated = math.inf  # the usable concurrency according to the last successful probe
        self._stall_s = STALL_S
        self._progress = _Window(0.0)  # counts the runs that have ended since the last check for a stall
        self._limit_before: int | None = None  # the remaining attributes describe the current probe
        self._probe_started_s = 0.0
        self._older_runs = 0
        self._goodput_before = 0.0
        self._is_probe_shallow = False

    def started(self, count: int, now: float) -> None:
        if not self._first_runs.started:
            self._window = _Window(now)
        self._count_busy_time(now)
        self._running += count
        self._first_runs.start(count)

    def ended(self, count: int, position: int, run_s: float, now: float) -> None:
        """Record that `count` runs of `run_s` seconds have ended. `position` is `self.position` before their start."""
        self._count_busy_time(now)
        self._running -= count
        self._window.ended += count
        self._progress.ended += count
        if now - run_s < self._probe_started_s:
            self._older_runs -= count
        if position < FIRST_RUNS:
            self._best = max(self._best, self._first_runs.end(count, run_s))

    def succeeded(self, count: int) -> None:
        """Record that `count` of the ended runs were successful."""
        self._window.succeeded += count

    @property
    def position(self) -> int:
        """The number of runs that have started, counted only as far as `ended` needs it."""
        return self._first_runs.started

    def update(self, now: float) -> str | None:
        """End the window if it is complete, and return the reason if that changes the limit or ends a probe."""
        self._count_busy_time(now)
        if self._has_stalled(now):
            return self._give_up(now)
        window, elapsed_s = self._window, now - self._window.started_s
        if elapsed_s < WINDOW_S or not window.busy_s:
            return None
        concurrency, goodput = window.busy_s / elapsed_s, window.succeeded / elapsed_s
        if not self._is_complete(window, concurrency):
            return None
        before, why = self.limit, None
        if self._phase in (_Phase.CONFIRMING, _Phase.PROBING):
            self._stall_s = max(STALL_S, elapsed_s * WINDOW_RUNS / window.ended)
        match self._phase:
            case _Phase.WATCHING:
                why = self._watch(concurrency, goodput)
            case _Phase.CONFIRMING:
                self._probe_started_s, self._older_runs = now, self._running
                why = self._start_probe(concurrency, goodput)
            case _Phase.DRAINING:
                self._phase, self._goodput_before = _Phase.SETTLING, goodput
            case _Phase.SETTLING:
                self._phase = _Phase.PROBING
            case _Phase.PROBING if not goodput and window.busy_s * self._best_ever > SUSPECT_FACTOR * window.ended:
                pass  # all runs fail slowly, so the service may still be working through calls that have timed out
            case _Phase.PROBING:
                self._window = _Window(now)
                return self._end_probe(concurrency, goodput)
        if self._phase is not _Phase.DRAINING:
            self._window = _Window(now)
        return why if self.limit != before else None

    def _count_busy_time(self, now: float) -> None:
        self._window.busy_s += self._running * (now - self._counted_s)
        self._counted_s = now

    def _has_stalled(self, now: float) -> bool:
        if self.limit is None or self._progress.ended >= STALL_RUNS or 2 * self._running <= self.limit:
            self._progress = _Window(now)
        return now - self._progress.started_s > self._stall_s

    def _give_up(self, now: float) -> str:
        """Remove the limit, and forget the best efficiency, which the present runs evidently cannot reach."""
        self.limit, self._best, self._phase, self._window = None, 0.0, _Phase.WATCHING, _Window(now)
        return f"hardly any run has ended for {self._stall_s:.0f} s, so the limit only holds tasks back"

    def _is_complete(self, window: _Window, concurrency: float) -> bool:
        runs_needed = max(WINDOW_RUNS, 2 * concurrency)
        match self._phase:
            case _Phase.WATCHING:  # also when that many runs should have ended, so that a stall is noticed early
                return max(window.ended, window.busy_s * self._best) >= runs_needed
            case _Phase.CONFIRMING:
                return window.ended >= WINDOW_RUNS
            case _Phase.DRAINING:
                return self._running <= (self.limit or 0)
            case _Phase.SETTLING:
                return self._older_runs <= concurrency / 10 or window.ended >= SETTLING_WINDOWS_MAX * runs_needed
            case _Phase.PROBING:
                return window.ended >= runs_needed

    def _watch(self, concurrency: float, goodput: float) -> str | None:
        """Raise the limit if the service can use more, or prepare a probe."""
        self._windows_since_probe += 1
        self._best += max(0.0, goodput / concurrency - self._best) / 2  # only halfway, because it may be luck
        self._best_ever = max(self._best_ever, self._best)
        if not self._best:
            return None
        if self._best > LOCAL_EFFICIENCY:
            self.limit = None
            return "the runs are too fast to be calls of a remote service"
        usable = goodput / self._best
        if self._needs_probe(concurrency, usable):
            self._phase = _Phase.CONFIRMING
        elif self.limit is not None:
            # Grow faster if the service has evidently gained capacity since it was last found saturated.
            headroom = SUSPECT_FACTOR if usable > HEADROOM * self._usable_saturated else HEADROOM
            self._set_limit(max(self.limit, headroom * usable))
        return f"the service can use {usable:.0f} concurrent calls"

    def _needs_probe(self, concurrency: float, usable: float) -> bool:
        if self._windows_since_probe < 0:
            return False
        is_held_back = self.limit is not None and concurrency > self.limit / HEADROOM
        is_recheck_due = is_held_back and (self._is_descending or self._windows_since_probe >= RECHECK_WINDOWS)
        return is_recheck_due or concurrency > max(SUSPECT_FACTOR * usable, LIMIT_MIN + 1)

    def _start_probe(self, concurrency: float, goodput: float) -> str | None:
        usable = goodput / self._best
        if not self._needs_probe(concurrency, usable):
            self._phase = _Phase.WATCHING
            return None
        self._phase, self._limit_before = _Phase.DRAINING, self.limit
        self._is_descending |= self.limit is None
        self._is_probe_shallow = max(usable, LIMIT_MIN) < concurrency / PROBE_DIVISOR_MAX
        self._set_limit(max(min(usable, concurrency / HEADROOM), concurrency / PROBE_DIVISOR_MAX))
        return (
            f"testing whether fewer than {concurrency:.0f} concurrent calls achieve {goodput:.3g} successes per second"
        )

    def _end_probe(self, concurrency: float, goodput: float) -> str:
        self._phase, self._windows_since_probe = _Phase.WATCHING, 0 if goodput else -QUIET_WINDOWS
        is_saturated = goodput > GOODPUT_KEPT * self._goodput_before
        efficiency = goodput / concurrency
        if is_saturated:
            self._best = max(self._best_ever if self._is_probe_shallow else self._best, efficiency)
            self._usable_saturated = max(goodput, self._goodput_before) / self._best
        else:
            self._best, self.limit = efficiency or self._best, self._limit_before
        self._is_descending &= is_saturated and self.limit != LIMIT_MIN
        return (
            f"the service is {'' if is_saturated else 'not '}saturated: {concurrency:.0f} concurrent calls achieved "
            f"{goodput:.3g} successes per second, and more calls achieved {self._goodput_before:.3g}"
        )

    def _set_limit(self, limit: float) -> None:
        self.limit = None if limit > LIMIT_MAX else max(LIMIT_MIN, math.ceil(limit))


@dataclass(slots=True)
class _FirstRuns:
    """Measures the first runs to start. The first runs to end would be a biased sample, because they are the fastest."""

    started: int = 0
    ended: int = 0
    total_s: float = 0.0

    def start(self, count: int) -> None:
        if self.started < FIRST_RUNS:
            self.started += count

    def end(self, count: int, run_s: float) -> float:
        """Return the efficiency once all of the first runs have ended, and 0 until then."""
        self.ended += count
        self.total_s += count * run_s
        is_complete = self.ended == self.started >= FIRST_RUNS
        return self.ended / self.total_s if is_complete and self.total_s else 0.0
