"""Records that are done with leave Kafka, or its disks would fill (pure).

What a consumer group has committed, nobody needs any more: each of these tasks is marked as executed, or stands in another topic. It is
kept for some minutes all the same, for those who look what went through.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

KEPT_S = 600.0
LOOK_EVERY_S = 30.0

Place = tuple[str, int]  # topic, partition


class CompletedRecords:
    """`kept_s`: so long a record stays after it was committed."""

    def __init__(self, kept_s: float = KEPT_S) -> None:
        self._kept_s, self._every_s = kept_s, min(LOOK_EVERY_S, kept_s / 2)
        self._looks: deque[tuple[float, Mapping[Place, int]]] = deque()
        self._deleted: dict[Place, int] = {}

    def committed(self, offsets: Mapping[Place, int], now: float) -> dict[Place, int]:
        """What was committed of some partitions -> below which offset their records may be deleted now."""
        if self._looks and now - self._looks[-1][0] < self._every_s:
            return {}
        self._looks.append((now, offsets))
        old: Mapping[Place, int] = {}
        while self._looks[0][0] <= now - self._kept_s:
            old = self._looks.popleft()[1]
        # less is committed when a log became shorter: what follows are other records
        sure = {place: min(offset, offsets.get(place, offset)) for place, offset in old.items()}
        fresh = {place: offset for place, offset in sure.items() if offset > self._deleted.get(place, 0)}
        self._deleted.update(fresh)
        return fresh
