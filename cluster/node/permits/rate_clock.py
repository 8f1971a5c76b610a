"""The clock that measures rates. It is not affected when a wall clock is set, and never goes back.

A process reads its wall clock once, and from then on adds the monotonic time that has passed. Every command carries its
sender's time, and a node that sees a later time than its own adopts it. The nodes therefore agree on the latest of
their clocks, also across restarts. That time may differ from the true one by any amount, because only intervals matter.

A process that starts with a wall clock that is behind knows only the time of the last command, which may be old. It
therefore sends an empty command, and the nodes that see an outdated time answer with their own.
"""

from __future__ import annotations

import math

OUTDATED_MS = 1000  # a command normally takes much less time to commit
ANSWER_EVERY_S = 5.0  # if commits are slow, every answer is outdated too, and must not cause another


class RateClock:
    """One thread calls `tick`, and any thread may read. `now` is a time on the monotonic clock."""

    def __init__(self) -> None:
        self._origin_ms: int | None = None  # this clock's time when the monotonic clock was 0
        self._ahead_ms = 0  # of the wall clock, at the last tick
        self._newest_ms = 0
        self._next_answer_s = -math.inf

    def read(self, now: float, wall_ms: int) -> int:
        """Return the current time, even if the wall clock was set after the last tick."""
        return wall_ms if self._origin_ms is None else self._origin_ms + int(1000 * now)

    def at(self, wall_ms: int) -> int:
        """Convert a time of this node's wall clock."""
        return wall_ms + self._ahead_ms

    def to_wall_ms(self, time_ms: int) -> int:
        return time_ms - self._ahead_ms

    def tick(self, now: float, wall_ms: int, newest_ms: int) -> bool:
        """Advance the clock to at least `newest_ms`, the latest time in the ledger. Return whether to answer that."""
        if (time_ms := self.read(now, wall_ms)) < newest_ms:
            time_ms = newest_ms + 1  # so that the other nodes can tell this node's next command from that one
        self._origin_ms, self._ahead_ms = time_ms - int(1000 * now), time_ms - wall_ms
        is_news, self._newest_ms = newest_ms != self._newest_ms, newest_ms
        if not is_news or time_ms - newest_ms < OUTDATED_MS or now < self._next_answer_s:
            return False
        self._next_answer_s = now + ANSWER_EVERY_S
        return True
