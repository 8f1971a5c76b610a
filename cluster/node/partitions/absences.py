"""Decides when an absent node loses its Kafka partitions.

Another node may take over a session's running tasks only after its lease has ended. Two nodes may safely read one
partition, however, so partitions move much sooner.
"""

from __future__ import annotations

import math
from collections.abc import Collection

ABSENT_S = 2.5  # longer than it takes the absent node to notice that it is cut off
REFUSALS = 2  # refused connections in a row; one is not enough, because a node that restarts listens again soon
STALL_S = 2.0  # after a longer gap between two observations, this node itself may have been the absent one


class Absences:
    """Tracks absent sessions. Followers do so too, so that a new leader can act immediately."""

    def __init__(self) -> None:
        self._absent: dict[int, tuple[float, int]] = {}  # session -> since when, and consecutive refusals
        self._observed_at = -math.inf

    def overdue(self, absent: Collection[int], refusing: Collection[int], now: float) -> set[int]:
        """Record an observation and return the sessions to evict.

        `refusing` are the absent sessions whose port has refused a connection.
        """
        before = self._absent if now - self._observed_at < STALL_S else {}
        self._absent, self._observed_at = {}, now
        for session in absent:
            since, refusals = before.get(session, (now, 0))
            self._absent[session] = since, refusals + 1 if session in refusing else 0
        return {
            session
            for session, (since, refusals) in self._absent.items()
            if refusals >= REFUSALS or now - since >= ABSENT_S
        }
