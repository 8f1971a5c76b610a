"""Tracks the records that are being replaced with copies, until Kafka has stored the copies.

A record is replaced when it is copied forward, when its handler is renamed, and when a dependent is rewritten. The
original stays in the index until all in-sync replicas have its copy. The two records have the same key, like a repeated
submit, so it is harmless if the original is running or a crash leaves both.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pyroaring import BitMap64

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import AddInstruction, Copy
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.parked import ParkedRecords
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.log.records import RecordOrigin

COPIES_IN_FLIGHT_MAX = 5000


class Copies:
    """The offsets whose `Copy` is in progress."""

    def __init__(self, index: Index, parked: ParkedRecords, ordering: Ordering, instruct: AddInstruction) -> None:
        self._index = index
        self._parked = parked
        self._ordering = ordering
        self._instruct = instruct
        self._offsets: dict[int, BitMap64] = {}  # by assignment

    @property
    def has_room(self) -> bool:
        """Whether more copies may be started."""
        return sum(map(len, self._offsets.values())) < COPIES_IN_FLIGHT_MAX

    def in_progress(self, assignment: int) -> BitMap64:
        """Return the offsets that are being copied. They must stay in their subqueue, to which their `Copy` refers."""
        return self._offsets.get(assignment, BitMap64())

    def start(
        self, origin: RecordOrigin, offsets: Sequence[int], keys: Sequence[bytes], values: Sequence[bytes]
    ) -> None:
        """Replace these records with `values`."""
        self._offsets.setdefault(origin.assignment, BitMap64()).update(offsets)
        self._instruct(Copy(origin, offsets, keys, values))

    def needs_copy(self, copy: Copy, position: int) -> bool:
        """Return whether to write this record of `copy`. It is given up once the original is finished or not owned."""
        assignment, offset = copy.origin.assignment, copy.offsets[position]
        partition = self._index.partitions.get(assignment)
        if not (is_needed := partition is not None and offset in partition.open):
            self._end(assignment, [offset])
        return is_needed

    def copied(self, copy: Copy, positions: Sequence[int]) -> None:
        """Forget the originals of copied records. `positions` says which records of `copy` Kafka has replicated."""
        offsets = {copy.offsets[at] for at in positions}
        self._end(copy.origin.assignment, offsets)
        self._index.remove(copy.origin, list(offsets))
        self._ordering.remove(copy.origin, offsets)
        self._parked.remove(copy.origin, keys_or_zeros([copy.keys[at] for at in positions]), offsets)

    def _end(self, assignment: int, offsets: Iterable[int]) -> None:
        """Note that the copies of these records are stored or no longer needed."""
        if left := self._offsets.pop(assignment, BitMap64()) - BitMap64(offsets):
            self._offsets[assignment] = left
