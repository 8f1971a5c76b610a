"""Tracks which dead-letter records are *settled*, which means that an operator has retried or discarded them.

Keys are kept in bitmaps, so a million settled tasks cost little memory. Only the topic records how each was settled.

A record that is not a valid task has no key, and is identified by its *place*, "PARTITION:OFFSET".
"""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from pyroaring import BitMap64

from quorate.cluster.node.dead_letters.dead_search import decode_task
from quorate.cluster.values.formats.dead_record import DeadRecord, Settlement
from quorate.cluster.values.views import DeadFilter

PLACES_MAX = 100_000  # records that are not tasks; beyond this, an old one that is settled may be listed again


class Unsettled(NamedTuple):
    """The keys with an unsettled record, of which a few may have succeeded later, and the number of invalid records."""

    keys: BitMap64
    invalid: int


class SettledDead:
    """The dead and the settled keys. Records may be added in any order. Not thread-safe."""

    def __init__(self) -> None:
        self._dead: defaultdict[str, BitMap64] = defaultdict(BitMap64)  # by handler
        self._settled = BitMap64()
        self._places: dict[str, bool] = {}  # whether each is settled

    def add(self, key: bytes, one: DeadRecord | Settlement, place: str) -> bool:
        """Apply a record of the dead-letter topic with this Kafka key, and return whether it is a dead task."""
        if isinstance(one, DeadRecord):
            task_key, envelope = decode_task(key, one)
            if envelope is not None:
                self._dead[envelope.handler].add(task_key)
                return True
            self._places.setdefault(place, False)
        elif len(key) <= 8 and (number := int.from_bytes(key, "big")):
            self._settled.add(number)
        else:
            self._places[one.place] = True
        if len(self._places) > PLACES_MAX:
            del self._places[next(iter(self._places))]
        return False

    def has(self, key: int, place: str) -> bool:
        """Return whether a record is settled. One that is not a task has key 0 and is identified by `place`."""
        return key in self._settled if key else self._places.get(place, False)

    def unsettled_by_handler(self) -> dict[str, BitMap64]:
        """Return the unsettled keys of each handler that has any."""
        return {name: keys for name, dead in self._dead.items() if (keys := dead - self._settled)}

    def unsettled(self, handler: str = "") -> Unsettled:
        """Return the unsettled records of a handler, or all of them."""
        keys, chosen = BitMap64(), DeadFilter(handler=handler)
        for name, dead in self._dead.items():
            if chosen.selects_handler(name):
                keys |= dead
        return Unsettled(keys - self._settled, 0 if handler else len(self._places) - sum(self._places.values()))
