"""The log parts that a worker has yet to send, and the latest ones that it has sent.

A host can die before it has stored what it received. The worker therefore sends its latest parts again to the next
host, and readers drop the repeats. This module does no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection

from quorate.executor import LogPart
from quorate.executor.internal_api import part_bytes

UNSENT_BYTES_MAX = 16 << 20  # beyond this, the oldest parts are dropped, and their readers see a cut
SENT_BYTES_MAX = 2 << 20


class _Parts:
    """The newest parts, up to a total size."""

    def __init__(self, bytes_max: int) -> None:
        self.parts: deque[LogPart] = deque()
        self._bytes_max = bytes_max
        self._bytes = 0

    def add(self, part: LogPart) -> None:
        self.parts.append(part)
        self._bytes += part_bytes(part)
        while self._bytes > self._bytes_max:
            self._bytes -= part_bytes(self.parts.popleft())

    def take(self) -> list[LogPart]:
        parts, self.parts, self._bytes = list(self.parts), deque(), 0
        return parts


class RecentLogs:
    """True while it has unsent parts."""

    def __init__(self) -> None:
        self._unsent = _Parts(UNSENT_BYTES_MAX)
        self._sent = _Parts(SENT_BYTES_MAX)

    def __bool__(self) -> bool:
        return bool(self._unsent.parts)

    def add(self, part: LogPart) -> None:
        self._unsent.add(part)

    def take(self) -> list[LogPart]:
        """Return the parts to send now."""
        parts = self._unsent.take()
        for part in parts:
            self._sent.add(part)
        return parts

    def send_again(self, runs: Collection[int]) -> None:
        """Keep only the parts of these runs, and count them all as unsent."""
        for part in [*self._sent.take(), *self._unsent.take()]:
            if part.run in runs:
                self._unsent.add(part)
