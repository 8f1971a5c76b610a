"""A histogram of durations with fixed buckets, which can be summed across handlers and nodes."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate

EDGES_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 1800.0)


class Histogram:
    """Counts durations by bucket. One thread adds values, and others may make copies.

    `counts[i]` covers values above the previous edge, up to and including `EDGES_S[i]`. The last count is for values
    above the last edge.
    """

    __slots__ = ("counts", "sum_s")

    def __init__(self, counts: Sequence[int] = (), sum_s: float = 0.0) -> None:
        self.counts = list(counts) or [0] * (len(EDGES_S) + 1)
        self.sum_s = sum_s

    def add(self, value_s: float, times: int = 1) -> None:
        self.counts[bisect_left(EDGES_S, value_s)] += times
        self.sum_s += value_s * times

    def include(self, other: Histogram) -> None:
        """Add the values of another histogram to this one."""
        self.counts = [own + added for own, added in zip(self.counts, other.counts, strict=True)]
        self.sum_s += other.sum_s

    def since(self, before: Histogram) -> Histogram:
        """Return a histogram of the values that were added after the copy `before` was made."""
        counts = [now - then for now, then in zip(self.counts, before.counts, strict=True)]
        return Histogram(counts, max(0.0, self.sum_s - before.sum_s))

    def copy(self) -> Histogram:
        return Histogram(self.counts, self.sum_s)

    @property
    def count(self) -> int:
        return sum(self.counts)

    def quantile_bucket(self, share: float) -> int | None:
        """Return the index of the bucket that contains a quantile, or `None` if there is no data."""
        rank = share * self.count
        return bisect_left(list(accumulate(self.counts)), rank) if rank else None
