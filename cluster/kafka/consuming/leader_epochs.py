"""Which leader of a partition took the records that were read of it (pure).

Committed with an offset, its epoch lets Kafka tell the next reader that a later leader's log is shorter: without it that one would begin
at the offset, beyond new records. An epoch that is too high is harmless, one that is too low would send readers back for nothing.
"""

from __future__ import annotations

from collections import deque

UNKNOWN = -1  # as the client library writes it: offsets are then committed without one


class LeaderEpochs:
    __slots__ = ("_begun",)

    def __init__(self) -> None:
        self._begun: deque[tuple[int, int]] = deque()  # an epoch, and the first offset that was read in it

    def read(self, first: int, epoch: int | None) -> None:
        """`epoch`: of the last of the records that were read together, which begin at `first`."""
        if epoch is not None and epoch >= 0 and (not self._begun or epoch > self._begun[-1][1]):
            self._begun.append((first, epoch))

    def before(self, offset: int) -> int:
        """Return the epoch of the record before `offset`, and forget the epochs of earlier records."""
        while len(self._begun) > 1 and self._begun[1][0] < offset:
            self._begun.popleft()
        return self._begun[0][1] if self._begun and self._begun[0][0] < offset else UNKNOWN
