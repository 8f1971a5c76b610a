"""Tracks which dead-letter records are *settled*, which means that an operator has retried or discarded them.

Keys are kept in bitmaps, so a million settled tasks cost little memory. Only the topic records how each was settled.

A *key* is a task's integer ID. A record that is not a valid task has none, and is identified by its *place*,
"PARTITION:OFFSET".
"""

from __future__ import annotations

from pyroaring import BitMap64

from quorate.cluster.node.dead_letters.dead_search import task_key_of
from quorate.cluster.values.formats.dead_record import DeadRecord, Settlement

PLACES_MAX = 100_000  # settled records that are not tasks; beyond this, an old one may be listed again


class SettledDead:
    """The dead and the settled keys. Not thread-safe."""

    def __init__(self) -> None:
        self._dead = BitMap64()
        self._settled = BitMap64()
        self._places: dict[str, None] = {}

    def add(self, key: bytes, one: DeadRecord | Settlement) -> None:
        """Apply the next record of the dead-letter topic. `key` is its Kafka key."""
        if len(key) > 8:
            key = b""  # too long for a task key
        match one:
            case DeadRecord():
                if task_key := task_key_of(key, one):
                    self._dead.add(task_key)
            case Settlement(place=place):
                # The settlement may be read first: a node of 0.3.0 can write it to another partition than the record.
                if number := int.from_bytes(key, "big"):
                    self._settled.add(number)
                    return
                self._places[place] = None
                if len(self._places) > PLACES_MAX:
                    del self._places[next(iter(self._places))]

    def knows(self, key: int) -> bool:
        """Return whether the dead-letter topic has a record of this key, settled or not."""
        return key in self._dead

    def has(self, key: int, place: str) -> bool:
        """Return whether a record is settled. One that is not a task has key 0 and is identified by `place`."""
        return key in self._settled if key else place in self._places

    def unsettled_count(self) -> int:
        """Return the number of tasks with an unsettled dead record. A few of them may have succeeded later."""
        return self._dead.difference_cardinality(self._settled)

    def unsettled_keys(self) -> list[int]:
        return list(self._dead - self._settled)
