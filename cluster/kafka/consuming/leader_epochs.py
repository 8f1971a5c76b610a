"""Tracks the leader epochs of the records that were read from one partition.

The epoch is committed with an offset, so that the next consumer can detect that a later leader truncated the log.
Without it, that consumer would start at the offset and skip new records. An epoch that is too high is harmless, and one
that is too low would cause needless rereading.
"""

from __future__ import annotations

from collections import deque

UNKNOWN = -1  # the client library's value for a commit without an epoch


class LeaderEpochs:
    """The offsets at which each leader epoch starts, among the records that were read."""

    __slots__ = ("_starts",)

    def __init__(self) -> None:
        self._starts: deque[tuple[int, int]] = deque()  # (first offset read in an epoch, that epoch)

    def read(self, first: int, epoch: int | None) -> None:
        """Record a batch that starts at offset `first` and whose last record has `epoch`."""
        if epoch is not None and epoch >= 0 and (not self._starts or epoch > self._starts[-1][1]):
            self._starts.append((first, epoch))

    def before(self, offset: int) -> int:
        """Return the epoch of the record before `offset`, and forget the epochs of earlier records."""
        while len(self._starts) > 1 and self._starts[1][0] < offset:
            self._starts.popleft()
        return self._starts[0][1] if self._starts and self._starts[0][0] < offset else UNKNOWN
