"""Decides which missing results may have been deleted before this node could read them.

A task that returns None stores no result, so a missing result normally means None. The *floor* is a key above all keys
whose results have expired. With a floor of 500, a missing result is None for task 700, but may have been deleted for
task 300. If task 300 finishes only now, its None is therefore stored like any other result.

A node that has just started gets its floor from the nodes that ran before it:

1. Running nodes periodically publish their floor in the results topic.
2. Kafka keeps each result for some extra time after its TTL, called the *slack*. A floor above the result's key is
   therefore published before Kafka deletes the result.
3. The new node adopts the newest published floor if it is recent. Otherwise any result so far may have been deleted, so
   its floor is the lowest key that had not been issued when it started reading.

If the results topic is deleted and created again, the running nodes know which results it had. They write a floor of
a second kind, which only nodes that start later adopt. If no node was running, the first one that starts again
notices the new topic ID, and writes the lowest key that has not been issued.
"""

from __future__ import annotations

from contextlib import suppress

from quorate.cluster.node.results.result_index import ResultIndex
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_key, encode_key

FLOOR_KEY = b"floor"  # the Kafka key of the records that publish a floor
DELETED_FLOOR_KEY = b"deleted-below"  # the same for the floor of a deleted topic
REPUBLISH_MS = 10_000  # that floor is written again until it has been read back
FLOORS_PER_SLACK = 4  # the floor is published this many times per slack period
# A published floor is recent if its age is below this fraction of the slack. Kafka then still has every result that
# expired after the floor was published.
RECENT_FLOOR_SLACK_FRACTION = 0.5


class Floors:
    """Gives `index` its floor, and publishes that floor.

    Attributes:
        is_known: True once this node has adopted a floor, or found that it needs none.
        has_seen_replacement: Whether this process knows that the results topic was replaced.
        is_retention_set: If false, Kafka may delete results before a published floor covers them.
        newest: The time and the key of the newest floor that any node has published.
    """

    def __init__(self, index: ResultIndex, slack_ms: int) -> None:
        self._index = index
        self._slack_ms = slack_ms
        self.is_known = False
        self.is_retention_set = True
        self.newest = (0, 0)
        self._published_ms = 0  # by this node
        self._unpublished_deleted_floor = 0
        self.has_seen_replacement = False

    def add(self, at_ms: int, kind: bytes, value: bytes) -> None:
        """Apply a record of the results topic whose key, `kind`, is not that of a task."""
        with suppress(RecordError):
            floor = decode_key(value)
            if kind == FLOOR_KEY:
                self.newest = max(self.newest, (at_ms, floor))
            elif kind == DELETED_FLOOR_KEY and not self.has_seen_replacement:
                self._index.assume_gone_below(floor)
            elif kind == DELETED_FLOOR_KEY and floor >= self._unpublished_deleted_floor:
                self._unpublished_deleted_floor = 0

    def topic_replaced(self, *, had_read_all: bool) -> None:
        """Call this after the index has forgotten its offsets."""
        self.has_seen_replacement, self._unpublished_deleted_floor = True, self._index.floor
        self._published_ms = 0
        if not had_read_all:
            self.is_known, self.newest = False, (0, 0)

    def start_reading(self, *, has_deletions: bool) -> None:
        self.is_known |= not (has_deletions or self.has_seen_replacement)

    def adopt(self, first_new_key: int | None, now_ms: int) -> None:
        """Adopt the published floor if it is recent, or else `first_new_key` if that is known."""
        published_ms, published = self.newest
        is_recent = published_ms > now_ms - int(self._slack_ms * RECENT_FLOOR_SLACK_FRACTION)
        is_trusted = is_recent and self.is_retention_set and not self.has_seen_replacement
        if (floor := published if is_trusted else first_new_key) is not None:
            self._index.assume_gone_below(floor)
            self.is_known = True
            if self.has_seen_replacement:
                self._unpublished_deleted_floor = self._index.floor

    @property
    def is_published(self) -> bool:
        """Whether the topic tells later readers about every replacement that this node has seen."""
        return self.is_known and not self._unpublished_deleted_floor

    def due_record(self, now_ms: int) -> tuple[bytes, bytes] | None:
        """Return the key and value of the record to publish now, if any."""
        if self._unpublished_deleted_floor:
            kind, floor, due_ms = DELETED_FLOOR_KEY, self._unpublished_deleted_floor, self._published_ms + REPUBLISH_MS
        else:
            kind, floor = FLOOR_KEY, self._index.floor
            due_ms = max(self._published_ms, self.newest[0]) + self._slack_ms // FLOORS_PER_SLACK
        if not floor or now_ms < due_ms:
            return None
        self._published_ms = now_ms
        return kind, encode_key(floor)
