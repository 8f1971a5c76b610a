"""Run time statistics of one handler and kind, in which recent runs count more than old ones.

`Classifier` decides whether the tasks of a handler and kind are short or long by comparing their p95 run time with a
threshold, the *cutoff*. This module keeps the sums and the histogram that it needs.

A handler's behavior can change, so the weight of a run decays. It halves after 60 s or after 200 more measured runs,
whichever takes longer. A busy handler's history thus has a half-life of a minute, and that of an hourly handler a
half-life of 200 hours. Rather than shrink every sum on each update, the code gives each new run a larger weight,
`_gain`. The result is the same, because only ratios are read.

An *overrun* is a run that takes much longer than a short task should. An unfinished overrun is counted with the time
that it had run when it was detected, so that the handler can be reclassified while the run continues.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Sequence

from quorate.executor.values.task import Sample

HALF_LIFE_S = 60.0
HALF_LIFE_RUNS = 200
CARRIED_HALF_LIVES_MAX = 0.1  # keeps the first runs after a long pause from erasing the history

# The histogram of wall times. Each bucket's upper edge is twice the previous one: ..., 12.5 ms, 25 ms, 50 ms, ...
# Every cutoff is one of these edges, so it never falls inside a bucket.
EDGE_S = 0.025  # the edge from which the others are derived
BUCKETS = 32
_EDGE_BUCKET = 14  # the index of the bucket that ends at EDGE_S
EDGES_S = tuple(EDGE_S * 2.0 ** (number - _EDGE_BUCKET) for number in range(BUCKETS))  # from 1.5 us to 55 min

RECENT_RUNS = 100
FEW_RUNS = 20  # with fewer runs, the mean is unreliable
UNFINISHED_MAX = 64
_GAIN_MAX = 1e12


def bucket(wall_s: float) -> int:
    """Return the first bucket whose upper edge is at least `wall_s`, or the last bucket if there is none."""
    if wall_s <= EDGES_S[0]:
        return 0
    # `frexp` gives the base-2 logarithm, rounded up, except that it is one higher for an exact power of two.
    mantissa, exponent = math.frexp(wall_s / EDGE_S)
    return min(exponent + _EDGE_BUCKET - (mantissa == 0.5), BUCKETS - 1)


class Statistics:
    """The run statistics of one handler and kind.

    The attributes are lifetime totals, which do not decay. The properties describe recent runs: `cpu_s`, `blocked_s`,
    `run_queue_s` (waiting for a core) and `io_s` are decaying means per run.

    Attributes:
        runs: Number of finished runs.
        samples: Number of those runs that were measured.
        exact_samples: Number of samples that no other task in the same process affected.
    """

    def __init__(self) -> None:
        self.runs = 0
        self.samples = 0
        self.exact_samples = 0
        self.wall_total_s = 0.0
        self.cpu_total_s = 0.0
        self.blocked_total_s = 0.0
        self._recent: deque[Sample] = deque(maxlen=RECENT_RUNS)
        self._unfinished: deque[float] = deque(maxlen=UNFINISHED_MAX)  # elapsed seconds of unfinished overruns
        self._last_s = 0.0  # when samples were last added
        # Decay that was not yet applied, in half-lives. See `add`.
        self._carried_by_time = 0.0
        self._carried_by_runs = 0.0
        self._clear()

    def _clear(self) -> None:
        """Reset the decaying sums. Each is weighted by `_gain`, and `_weight` is the sum of the weights."""
        self._gain = 1.0
        self._weight = self._wall = self._square = self._cpu = self._blocked = 0.0
        self._run_queue = self._io = self._memory = 0.0
        self._histogram = [0.0] * BUCKETS

    def add(self, samples: Sequence[Sample], runs: int, now: float) -> None:
        """Record `runs` finished runs, of which `samples` were measured."""
        self.runs += runs
        if not samples:
            return
        # The elapsed time and the new runs each allow some decay, in half-lives. Apply the smaller amount, and carry
        # the unused part of the other to the next call. Otherwise, runs that arrive in bursts would decay too slowly:
        # almost no time passes within a burst, and there are no runs between bursts.
        by_time = self._carried_by_time + max(0.0, now - self._last_s) / HALF_LIFE_S
        by_runs = self._carried_by_runs + len(samples) / HALF_LIFE_RUNS
        half_lives = min(by_time, by_runs)
        self._carried_by_time = min(by_time - half_lives, CARRIED_HALF_LIVES_MAX)
        self._carried_by_runs = min(by_runs - half_lives, CARRIED_HALF_LIVES_MAX)
        self._last_s = now
        self._gain *= 2.0**half_lives
        if self._gain > _GAIN_MAX:
            self._rescale()
        self._add_weighted(samples)
        self.samples += len(samples)
        self._recent.extend(samples)
        wall = cpu = blocked = 0.0
        exact = 0
        for sample in samples:
            wall += sample.wall_s
            cpu += sample.cpu_s
            blocked += sample.blocked_s
            exact += sample.exact
        self.wall_total_s += wall
        self.cpu_total_s += cpu
        self.blocked_total_s += blocked
        self.exact_samples += exact

    def _add_weighted(self, samples: Iterable[Sample]) -> None:
        """Add samples to the decaying sums and the histogram, at the current gain."""
        gain, histogram = self._gain, self._histogram
        count = 0
        wall = square = cpu = blocked = run_queue = io = memory = 0.0
        for sample in samples:
            # Indexes are faster than attributes. The fields of a `Sample` are in the order of the sums below.
            wall_s = sample[0]
            count += 1
            wall += wall_s
            square += wall_s * wall_s
            cpu += sample[1]
            blocked += sample[2]
            run_queue += sample[3]
            io += sample[4]
            memory += sample[5]
            histogram[bucket(wall_s)] += gain
        self._weight += gain * count
        self._wall += gain * wall
        self._square += gain * square
        self._cpu += gain * cpu
        self._blocked += gain * blocked
        self._run_queue += gain * run_queue
        self._io += gain * io
        self._memory += gain * memory

    def _rescale(self) -> None:
        """Divide all sums by the gain and reset it to 1, so that they cannot overflow."""
        shrink = 1.0 / self._gain
        self._gain = 1.0
        self._weight *= shrink
        self._wall *= shrink
        self._square *= shrink
        self._cpu *= shrink
        self._blocked *= shrink
        self._run_queue *= shrink
        self._io *= shrink
        self._memory *= shrink
        self._histogram = [weight * shrink for weight in self._histogram]

    def start_overrun(self, running_s: float) -> None:
        """Record an unfinished overrun. Beyond `UNFINISHED_MAX`, the oldest one is dropped."""
        self._unfinished.append(running_s)

    def end_overrun(self, wall_s: float) -> bool:
        """Remove the unfinished overrun that a finished run of `wall_s` seconds could have been, if there is one.

        Overruns are recorded only by their elapsed time, so this picks the longest that does not exceed `wall_s`.
        Returns whether one was removed.
        """
        fitting = [running_s for running_s in self._unfinished if running_s <= wall_s]
        if fitting:
            self._unfinished.remove(max(fitting))
        return bool(fitting)

    def forget_overruns(self) -> None:
        """Drop all unfinished overruns. A run that was killed or lost its runner never reports its end."""
        self._unfinished.clear()

    def restart(self, count: int) -> None:
        """Discard all but the last `count` samples, because the handler's behavior has changed."""
        kept = list(self._recent)[-count:] if count > 0 else []
        self._recent.clear()
        self._recent.extend(kept)
        self._clear()
        self._add_weighted(kept)

    @property
    def is_empty(self) -> bool:
        return not self._recent and not self._unfinished

    @property
    def unfinished_overruns(self) -> int:
        return len(self._unfinished)

    @property
    def shortest_unfinished_s(self) -> float:
        """The shortest elapsed time of any unfinished overrun, or infinity if there is none."""
        return min(self._unfinished, default=math.inf)

    @property
    def weight(self) -> float:
        """The effective number of runs after decay, including unfinished overruns."""
        return self._weight / self._gain + len(self._unfinished)

    @property
    def mean_s(self) -> float:
        """The mean wall time, or 0.0 if nothing has been measured. See also `estimate_s`."""
        return (self._wall / self._gain + sum(self._unfinished)) / max(self.weight, 1.0)

    # The means below divide by `_weight`, but at least by `_gain`, which is the weight of one new run. That avoids a
    # division by zero when there are no samples.

    @property
    def mean_square_s2(self) -> float:
        """The mean of the squared wall time."""
        return self._square / max(self._weight, self._gain)

    @property
    def cpu_s(self) -> float:
        return self._cpu / max(self._weight, self._gain)

    @property
    def blocked_s(self) -> float:
        return self._blocked / max(self._weight, self._gain)

    @property
    def run_queue_s(self) -> float:
        return self._run_queue / max(self._weight, self._gain)

    @property
    def io_s(self) -> float:
        return self._io / max(self._weight, self._gain)

    @property
    def memory_bytes(self) -> float:
        """The mean memory growth per run, which is negative if runs release memory."""
        return self._memory / max(self._weight, self._gain)

    @property
    def estimate_s(self) -> float | None:
        """The expected run time: the mean or, with few runs, the more cautious third quartile."""
        count = len(self._recent) + len(self._unfinished)
        if count >= FEW_RUNS:
            return self.mean_s
        if count == 0:
            return None
        walls = sorted([*(sample.wall_s for sample in self._recent), *self._unfinished])
        return walls[math.ceil(0.75 * count) - 1]

    def quantile_s(self, share: float) -> float:
        """Return the upper edge of the bucket that contains the quantile, or 0.0 if nothing has been measured."""
        histogram, total = self._histogram, self._weight
        if self._unfinished:
            histogram = histogram[:]
            for running_s in self._unfinished:
                histogram[bucket(running_s)] += self._gain
            total += self._gain * len(self._unfinished)
        # For p95, 5% of the weight may lie above the quantile. Subtract buckets from that allowance, slowest first,
        # until one exceeds it. The 1e-9 absorbs rounding errors.
        allowed_above = total * (1.0 - share) * (1.0 + 1e-9)
        for number in range(BUCKETS - 1, -1, -1):
            allowed_above -= histogram[number]
            if allowed_above < 0.0:
                return EDGES_S[number]
        return 0.0
