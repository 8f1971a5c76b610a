"""Records as they are read: where they stand, and what stands there."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

PartitionId = tuple[str, int]  # topic and number


class Span(NamedTuple):
    """Offsets from `first` up to and without `stop`."""

    first: int
    stop: int


class RecordPlace(NamedTuple):
    """Where records are read. `priority`: or the queue of what is due. `assignment` numbers the ownership of the partition: only it may
    complete their offsets. `is_near`: they stand in a partition of the delay tiers, and fired on this node instead of going to `topic`."""

    lane: str
    priority: str
    topic: str
    partition: int
    assignment: int
    is_near: bool = False


class RawRecords(NamedTuple):
    """Of one place, a column for each field. `claim_below`: records of a lower offset may have begun under a former owner. `stored_s`:
    when the first was stored, by the monotonic clock of this machine; 0: it does not matter. `assigned_s`: when this
    node got the partition, by the same clock."""

    place: RecordPlace
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    offsets: Sequence[int]
    claim_below: int = 0
    stored_s: float = 0.0
    assigned_s: float = 0.0


PLACE_CHARACTERS_MAX = 30


class StoredRecord(NamedTuple):
    partition: int
    offset: int
    stored_ms: int
    key: bytes
    value: bytes

    @property
    def place(self) -> str:
        return f"{self.partition}:{self.offset}"


def parse_place(text: str) -> tuple[int, int] | None:
    """(partition, offset), or None if it is no place."""
    partition, colon, offset = text.partition(":")
    if (
        not (colon and partition.isdecimal() and offset.isdecimal() and text.isascii())
        or len(text) > PLACE_CHARACTERS_MAX
    ):
        return None
    return int(partition), int(offset)
