"""Kafka records as they are read and dispatched, and their positions.

A node *dispatches* a record when it picks the task to run. The record is later *completed*, so that its offset may be
committed, or *given back* to be dispatched again.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Sequence
from typing import NamedTuple

from quorate.cluster.values.log.queues import QueueId

PartitionId = tuple[str, int]  # topic and number


class Span(NamedTuple):
    """The offsets in `[first, stop)`."""

    first: int
    stop: int


class Source(enum.Enum):
    """Where a dispatched record came from, and so where it is completed or given back."""

    INDEX = "index"  # this node's in-memory index of the unfinished tasks in the partitions that it owns
    TIER = "tier"  # this node's partition of a delay tier; the task is now due
    LOAN = "loan"  # another node's partition


class RecordOrigin(NamedTuple):
    """Where dispatched records came from: their queue and partition.

    `assignment` identifies one period of ownership, or one loan. Offsets are only completed within it.
    """

    queue: QueueId
    topic: str
    partition: int
    assignment: int
    source: Source = Source.INDEX

    @property
    def assignment_id(self) -> tuple[Source, int]:
        """The assignment or loan, regardless of the queue."""
        return self.source, self.assignment


class RawRecords(NamedTuple):
    """Dispatched records of one queue, as columns. Each offset is later either completed or given back, exactly once.

    Attributes:
        origin: Their queue and partition.
        keys: The Kafka keys.
        values: The encoded tasks.
        offsets: The offsets, ascending.
        must_claim: Whether to claim the tasks even if their delivery guarantee does not require it.
        suspect_below: Records below this offset may have been running when a previous owner died. They are claimed.
        stored_s: When the first record was stored, on this machine's monotonic clock, or 0 if unknown.
    """

    origin: RecordOrigin
    keys: Sequence[bytes]
    values: Sequence[bytes]
    offsets: Sequence[int]
    must_claim: bool = False
    suspect_below: int = 0
    stored_s: float = 0.0

    def only(self, positions: Sequence[int]) -> RawRecords:
        """Return the records at these positions."""
        keys, values, offsets = self.keys, self.values, self.offsets
        return self._replace(
            keys=[keys[at] for at in positions],
            values=[values[at] for at in positions],
            offsets=[offsets[at] for at in positions],
        )


PLACE_CHARACTERS_MAX = 30


class StoredRecord(NamedTuple):
    """One Kafka record. `stored_ms` is its timestamp, and `place` its position as "PARTITION:OFFSET"."""

    partition: int
    offset: int
    stored_ms: int
    key: bytes
    value: bytes
    topic: str = ""

    @property
    def place(self) -> str:
        return f"{self.partition}:{self.offset}"


def parse_place(text: str) -> tuple[int, int] | None:
    """Parse "PARTITION:OFFSET", or return None if the text has another form."""
    found = re.fullmatch(r"([0-9]+):([0-9]+)", text) if len(text) <= PLACE_CHARACTERS_MAX else None
    return None if found is None else (int(found[1]), int(found[2]))
