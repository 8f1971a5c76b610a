"""Lets the owner of a partition index the records that it has written itself, before the scan reads them back.

Such an *early* record is accepted only if it is the very next one of the partition, so the index never has a gap. The
scan still reads it later, and thereby verifies it. Until then, no offset commit or checkpoint may cover it, because
Kafka may have lost the record and given its offset to another.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import takewhile

from quorate.cluster.node.dispatch.index.subqueue import select
from quorate.cluster.values.formats.log_record import RecordGroup, checkpoint_bytes, group_records
from quorate.cluster.values.log.log_events import Fetched, LogPartition, Scanned

UNVERIFIED_MAX = 20_000

Row = tuple[int, int, bytes, bytes]  # as in `Written`


class EarlyRecords:
    """The records of one partition from `scanned`, the position of the scan, up to `indexed`."""

    def __init__(self, partition: LogPartition, position: int) -> None:
        self.scanned = self.indexed = position
        self._partition = partition
        self._unverified: dict[int, int] = {}  # the hash of each task, by ascending offset
        self._has_differed = False

    @property
    def awaits_scan(self) -> bool:
        """Whether a further scan can verify records."""
        return self.indexed > self.scanned and not self._has_differed

    def accept(self, rows: Iterable[Row], wall_ms: int) -> Scanned | None:
        """Return those of the written records that continue the index, if any."""
        offsets: list[int] = []
        keys, values = [], []
        for _, offset, key, value in rows if len(self._unverified) < UNVERIFIED_MAX else ():
            if offset == self.indexed + len(offsets):
                offsets.append(offset)
                keys.append(key)
                values.append(value)
        if not offsets:
            return None
        self.indexed += len(offsets)
        groups = group_records(offsets, keys, values)
        self._unverified |= sorted(_hashes(groups, self.indexed).items())
        return Scanned(self._partition, groups, self.indexed, wall_ms, checkpoint_bytes(values))

    def verify(self, scanned: Scanned) -> Scanned | None:
        """Return the scanned records without the early ones, or None if those differ from what was written."""
        if self.indexed > self.scanned:
            offsets = list(takewhile(scanned.position.__gt__, self._unverified))
            if _hashes(scanned.groups, self.indexed) != {offset: self._unverified.pop(offset) for offset in offsets}:
                self._has_differed = True
                return None
            scanned = scanned._replace(groups=_from(scanned.groups, self.indexed), checkpoint_bytes=0)
        self.scanned, self.indexed = scanned.position, max(self.indexed, scanned.position)
        return scanned

    def up_to_first_missing(self, fetched: Fetched) -> Fetched:
        """Cut a reread short before an early record that it lacks, which a lagging replica may not show yet."""
        if not self._unverified or fetched.stop <= self.scanned:
            return fetched
        found, offsets = _hashes(fetched.groups, self.indexed), range(fetched.request.first, fetched.stop)
        missing = (at for at, digest in self._unverified.items() if at in offsets and found.get(at) != digest)
        if (stop := next(missing, None)) is None:
            return fetched
        groups = (
            select(each, [at for at, offset in enumerate(each.offsets) if offset < stop]) for each in fetched.groups
        )
        return Fetched(fetched.request, [each for each in groups if each.offsets], stop)


def _hashes(groups: Sequence[RecordGroup], stop: int) -> dict[int, int]:
    return {
        offset: hash((group.queue, key, value))
        for group in groups
        for offset, key, value in zip(group.offsets, group.keys, group.values, strict=True)
        if offset < stop
    }


def _from(groups: Sequence[RecordGroup], first: int) -> list[RecordGroup]:
    later = (group for group in groups if group.offsets[-1] >= first)
    return [select(group, [at for at, offset in enumerate(group.offsets) if offset >= first]) for group in later]
