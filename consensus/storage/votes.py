"""Stores the Raft term, the vote and the extent of the journal in two redundant slots.

The *slots* are the files `vote.0` and `vote.1`. Each has a header and the checksummed body `[counter, term, vote, first
segment, last segment, synced bytes]`. They are overwritten and flushed one after the other, so one is always intact.
Losing one slot is harmless, because nothing is sent until both are written. If both are corrupt, the node refuses to
start.

A log cannot reveal by itself that its end is missing. The slots therefore also record the oldest and newest segment,
and how far the newest was flushed. They are written when a segment starts, when old segments are deleted, with each
vote, and at a graceful shutdown.

`vote.0` also has an *end mark*, `[segment, synced bytes]`, which is updated after every flush of the journal. The mark
is not flushed itself, so it costs one `pwrite`. It survives a killed process. After a power failure it is either still
true or unreadable, and an unreadable mark is ignored.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass, replace

from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.storage.disk import Disk, DiskFile
from quorate.consensus.storage.records import (
    REJOIN_ADVICE,
    Damaged,
    FileKind,
    decode_body,
    encode_body,
    encode_header,
    read_header,
)

SLOT_NAMES = ("vote.0", "vote.1")
SLOT_BYTES = 512  # one sector; a node ID is far shorter
_END_MARK_OFFSET = 2 * SLOT_BYTES  # in its own sector after the header and body, so a torn mark cannot damage a vote


@dataclass(frozen=True, slots=True, kw_only=True)
class Vote:
    """The contents of a slot, apart from its counter: Raft's term and vote, and the extent of the journal."""

    term: int
    voted_for: str | None
    first_segment: int  # older segments were deleted by compaction
    last_segment: int
    synced_bytes: int  # the minimum length of the last segment


def create_slots(disk: Disk, vote: Vote, *, cluster: str, node: str) -> None:
    """Create and flush both slots. The caller must flush the directory."""
    header = _header(cluster, node)
    for name in SLOT_NAMES:
        with closing(disk.create(name)) as file:
            file.write(header + _encode(1, vote))
            file.sync()


class VoteSlots:
    """Both slots, opened. `vote` comes from the newest intact slot, and `repairs` lists any repairs."""

    def __init__(self, disk: Disk, *, cluster: str, node: str) -> None:
        self.repairs: list[str] = []
        self._header = _header(cluster, node)
        intact = []  # (counter, vote, position) of each readable slot
        for position, name in enumerate(SLOT_NAMES):
            try:
                intact.append((*_read(disk.read(name), name, cluster, node), position))
            except Damaged as damage:
                self.repairs.append(f"{name} was damaged ({damage}) and was rewritten from the other slot")
        if not intact:
            raise DataDirectoryError(f"{SLOT_NAMES[0]} and {SLOT_NAMES[1]} are both damaged: {REJOIN_ADVICE}")
        self._counter, self.vote, newest = max(intact, key=lambda slot: slot[0])
        self.vote = _with_end_mark(self.vote, disk.read(SLOT_NAMES[0], _END_MARK_OFFSET, SLOT_BYTES))
        self._files: list[DiskFile] = [disk.open(name) for name in SLOT_NAMES]
        # A killed process may have left a slot written but not flushed. Overwriting one slot is safe only if the other
        # is on disk, because a power failure could otherwise tear the first and revert the second.
        for file in self._files:
            file.sync()
        if len(intact) == 1 or intact[0][0] != intact[1][0]:  # one slot is corrupt, or their counters differ
            self._rewrite(order=(1 - newest, newest))

    def write(self, vote: Vote) -> None:
        """Write and flush `vote` to both slots. If this raises, `self.vote` keeps its old value."""
        data = _encode(self._counter + 1, vote)
        for file in self._files:
            file.write_at(len(self._header), data)
            file.sync()
        self._counter += 1
        self.vote = vote

    def mark_end(self, segment: int, synced_bytes: int) -> None:
        """Record how far the journal has been flushed, without flushing this record."""
        self._files[0].write_at(_END_MARK_OFFSET, encode_body([segment, synced_bytes]))

    def close(self) -> None:
        for file in self._files:
            file.close()

    def _rewrite(self, *, order: tuple[int, int]) -> None:
        """Rewrite the stale or corrupt slot first, so that the good one stays intact until the other is flushed."""
        for position in order:
            self._files[position].write_at(0, self._header + _encode(self._counter, self.vote))
            self._files[position].sync()


def _header(cluster: str, node: str) -> bytes:
    header = encode_header(FileKind.VOTE, cluster=cluster, node=node)
    if len(header) > SLOT_BYTES:
        raise ValueError(f"the names of cluster {cluster!r} and node {node!r} are too long: shorten them")
    return header


def _with_end_mark(vote: Vote, mark: bytes) -> Vote:
    """Return `vote` with the journal's end taken from the end mark, if the mark is readable and further ahead."""
    try:
        segment, synced_bytes = decode_body(mark, 0)
    except Damaged:
        return vote
    if (segment, synced_bytes) <= (vote.last_segment, vote.synced_bytes):
        return vote
    return replace(vote, last_segment=segment, synced_bytes=synced_bytes)


def _encode(counter: int, vote: Vote) -> bytes:
    body = encode_body([counter, vote.term, vote.voted_for, vote.first_segment, vote.last_segment, vote.synced_bytes])
    if len(body) > SLOT_BYTES:
        raise ValueError(f"the node id {vote.voted_for!r} is too long for a vote")
    return body.ljust(SLOT_BYTES, b"\0")


def _read(data: bytes, name: str, cluster: str, node: str) -> tuple[int, Vote]:
    """Return a slot's write counter and its vote, or raise `Damaged`."""
    header = read_header(data, FileKind.VOTE, name=name, cluster=cluster, node=node)
    counter, term, voted_for, first, last, synced = decode_body(data, header.size_bytes)
    return counter, Vote(term=term, voted_for=voted_for, first_segment=first, last_segment=last, synced_bytes=synced)
