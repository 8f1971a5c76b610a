"""The Raft log: a list of `(command, index, term)` entries in memory, and its append-only copy on disk.

On disk, the log is a series of *segment* files that contain records. Bytes are never rewritten: to truncate conflicting
entries, a *cut* record is appended. A full segment is flushed before the next one starts.

An entry reaches the disk in three steps:

1. `add` appends its record to `_pending`, in memory.
2. `write` encodes the pending records into `_batch`, the bytes since the last flush, and writes them to the file.
3. `sync` performs step 2 if necessary, and calls `fdatasync` once for the whole batch. It then appends a *seal* record,
   which proves after a restart that the batch was flushed, and stores the commit index.

Raft's term and vote are stored in the *vote slots*, two small redundant files (`votes.py`). Their contents, a `Vote`,
also record which segments exist and how far the newest was flushed, so that lost data is detected.

There are two kinds of disk error:

- A full disk raises `DiskFull`, and the call may be retried. The partial write is truncated, and the next call writes
  the same bytes again. If the vote slots cannot be written, a placeholder file (the *reserve*) is deleted to free
  space.
- Any other error is permanent, because the kernel discards the pages after a failed `fdatasync` and the file's contents
  are unknown. Later calls raise the same error without touching the disk.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from enum import Enum
from itertools import takewhile
from typing import overload

from quorate.consensus.storage.disk import Disk, DiskFile, DiskFull, is_full
from quorate.consensus.storage.records import (
    KIND_CUT,
    KIND_ENTRY,
    KIND_SEAL,
    RECORD_BYTES_MAX,
    Header,
    LogEntry,
    encode_record,
    record_size_bytes,
)
from quorate.consensus.storage.reserve import Reserve
from quorate.consensus.storage.segments import Segment, create_segment, read_segments
from quorate.consensus.storage.votes import Vote, VoteSlots

SEGMENT_BYTES_MAX = 2 << 20  # a segment is deleted whole, and until then every start reads it


class SyncMode(Enum):
    """When a node flushes its Raft log to disk.

    Attributes:
        ALWAYS: Every entry is flushed before it is acknowledged.
        INTERVAL: Three kinds of entry are flushed only every 0.2 seconds: marks (records that a task has finished),
            read barriers and lease renewals. All others are flushed before they are acknowledged. A power failure on a
            quorum of nodes can lose the latest marks.
    """

    ALWAYS = "always"
    INTERVAL = "interval"


class Journal:
    """The log, for use by one thread. The Raft library, pysyncobj, calls `_destroy` and the camel-case methods.

    An entry's *index* is its permanent number in the Raft log. Its *position* is its offset in the list in memory,
    which changes when older entries are dropped. `journal[...]`, `entryFrom` and `entryTo` use positions.
    """

    def __init__(
        self, disk: Disk, reserve: Reserve, *, cluster: str, node: str, segment_bytes_max: int = SEGMENT_BYTES_MAX
    ) -> None:
        """Open a journal that `open_storage` created, or raise `DataDirectoryError`. `repairs` lists any repairs."""
        self._disk = disk
        self._reserve = reserve
        self._cluster = cluster
        self._node = node
        self._segment_bytes_max = segment_bytes_max
        self._slots = VoteSlots(disk, cluster=cluster, node=node)
        recovered = read_segments(disk, self._slots.vote, cluster=cluster, node=node)
        self.repairs = self._slots.repairs + recovered.repairs
        self._segments: list[Segment] = recovered.segments
        self._entries: list[LogEntry] = recovered.entries
        # These describe the newest segment. Its seed is the initial value for the CRCs of its records.
        self._seed = recovered.header.seed
        self._header_bytes = recovered.header.size_bytes
        self._file: DiskFile = disk.open(self._segments[-1].name)
        self._file.sync()  # a killed process may have left unflushed bytes, which count as durable from now on
        self._broken: OSError | None = None  # the permanent error, once one has occurred
        self._pending: list[tuple[int, int, int, bytes]] = []  # kind, index, term, payload: not yet encoded
        self._pending_bytes = 0
        self._batch = bytearray()  # encoded, not yet synced
        self._written = 0  # the number of bytes of `_batch` that have been written
        self._synced_bytes = recovered.end_bytes  # the flushed length of the newest segment, where `_batch` starts
        self._roll_wanted = False  # whether the next write must start a new segment
        self._next_segment: tuple[Segment, Header, DiskFile] | None = None  # created, but not yet in the vote slots
        self._closed = False
        self.unsynced = False  # whether any entry or cut still has to be flushed
        _, last_index, _ = self._entries[-1] if self._entries else (b"", 0, 0)
        self.synced_index = last_index  # the log is flushed up to this index
        self._next_index = last_index + 1 if self._entries else None  # None allows any index
        self._commit_index = self._sealed_commit_index = min(recovered.commit_index, last_index)
        if not recovered.sealed:
            self._seal()

    @property
    def is_blank(self) -> bool:
        """Whether the journal has never contained an entry."""
        return self._segments[0].number == 1 and not any(segment.last_index for segment in self._segments)

    # -- the log

    def add(self, command: bytes | str, idx: int, term: int) -> None:
        data = command.encode("latin-1") if isinstance(command, str) else bytes(command)
        if len(data) > RECORD_BYTES_MAX:
            raise ValueError(f"an entry of {len(data)} bytes is too large for the journal")
        if idx != self._next_index and self._next_index is not None:
            raise ValueError(f"cannot append entry {idx}: the next entry must be {self._next_index}")
        self._next_index = idx + 1
        self._entries.append((data, idx, term))
        self._record(KIND_ENTRY, idx, term, data)

    def clear(self) -> None:
        """Discard all entries. Later entries go into a new segment, so that the old segments can be deleted."""
        self._entries = []
        self._next_index = None
        self.synced_index = 0
        self._record(KIND_CUT, 0, 0, b"")
        self._roll_wanted = True

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Truncate the log from this position on."""
        if entryFrom < len(self._entries):
            _, index, _ = self._entries[entryFrom]
            del self._entries[entryFrom:]
            self._next_index = index
            self.synced_index = min(self.synced_index, index - 1)
            self._record(KIND_CUT, index, 0, b"")

    def deleteEntriesTo(self, entryTo: int) -> None:
        """Drop the oldest entries from memory only. `drop_segments_below` deletes the files."""
        del self._entries[:entryTo]

    @overload
    def __getitem__(self, item: int) -> LogEntry: ...
    @overload
    def __getitem__(self, item: slice) -> list[LogEntry]: ...
    def __getitem__(self, item: int | slice) -> LogEntry | list[LogEntry]:
        return self._entries[item]

    def __len__(self) -> int:
        return len(self._entries)

    # -- writing to disk

    def sync(self) -> None:
        """Flush all added entries to disk, if there are any. Raise `DiskFull`, which may be retried, or `OSError`."""
        if not self.unsynced and self._broken is None:
            return
        with self._handling_errors():
            self._write()
            self._sync_batch()
            self._seal()
            self._reserve.restore()

    def write(self) -> None:
        """Write all added entries, so that they survive a crash but not a power failure. Errors are as for `sync`."""
        with self._handling_errors():
            if self._pending or self._written < len(self._batch):
                self._write()

    def drop_segments_below(self, index: int) -> None:
        """Delete the oldest segments that contain only entries below `index`. Errors are as for `sync`."""
        dropped = list(takewhile(lambda segment: segment.last_index < index, self._segments[:-1]))  # never the newest
        if not dropped:
            return
        with self._handling_errors():
            self._write_slots(replace(self._slot_contents(), first_segment=dropped[-1].number + 1))
            del self._segments[: len(dropped)]  # the next start deletes any file that is left
            for segment in dropped:
                self._disk.remove(segment.name)
            self._disk.sync_directory()

    def _destroy(self) -> None:
        """Flush and close. The vote slots record the journal's end, so that a later loss of its tail is detected."""
        if self._closed:
            return
        self._closed = True
        try:
            if self._broken is None:
                with contextlib.suppress(DiskFull):  # entries that cannot be flushed were never acknowledged
                    self.unsynced |= self._commit_index > self._sealed_commit_index
                    self.sync()
                    with self._handling_errors():
                        self._write_slots(self._slot_contents())
        finally:
            self._file.close()
            self._slots.close()
            if self._next_segment is not None:
                _, _, file = self._next_segment
                file.close()

    # -- term and vote

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        """Store the term and vote, and flush both slots. Errors are as for `sync`, and leave the old vote in effect."""
        with self._handling_errors():
            self._write_slots(replace(self._slot_contents(), term=term, voted_for=votedForNodeId))

    def getCurrentTerm(self) -> int:
        return self._slots.vote.term

    def getVotedForNodeId(self) -> str | None:
        return self._slots.vote.voted_for

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Note the commit index, which is stored with the next flush."""
        self._commit_index = raftCommitIndex

    def getRaftCommitIndex(self) -> int:
        """Return the highest index that is known to be committed. The log's initial entry always is."""
        return max(1, self._commit_index)

    def onOneSecondTimer(self) -> None:
        """Do nothing. pysyncobj calls this for deferred writes, and this journal has none that need it."""

    # -- internals

    def _record(self, kind: int, index: int, term: int, payload: bytes) -> None:
        """Buffer a record for the next write."""
        self._pending.append((kind, index, term, payload))
        self._pending_bytes += record_size_bytes(len(payload))
        self.unsynced = True

    def _write(self) -> None:
        if self._pending:
            self._roll_if_due()
            self._encode()
        self._write_batch()

    def _roll_if_due(self) -> None:
        """Finish this segment and start the next, if the pending records do not fit or the log was cleared."""
        end = self._synced_bytes + len(self._batch)
        full = end + self._pending_bytes > self._segment_bytes_max and end > self._header_bytes
        if full or self._roll_wanted:
            self._write_batch()
            self._sync_batch()
            self._roll()

    def _roll(self) -> None:
        """Start a new segment. The vote slots must record it before any entry is written to it."""
        if self._next_segment is None:
            first = next((index for kind, index, _, _ in self._pending if kind == KIND_ENTRY), 0)
            self._next_segment = create_segment(
                self._disk,
                number=self._segments[-1].number + 1,
                first_index=first,
                cluster=self._cluster,
                node=self._node,
            )
        segment, header, file = self._next_segment
        self._write_slots(replace(self._slot_contents(), last_segment=segment.number, synced_bytes=header.size_bytes))
        self._next_segment = None
        self._file.close()
        self._file = file
        self._segments.append(segment)
        self._seed, self._header_bytes = header.seed, header.size_bytes
        self._synced_bytes = header.size_bytes
        self._roll_wanted = False

    def _encode(self) -> None:
        """Move the pending records into `_batch`."""
        batch_start, seed, segment = self._synced_bytes, self._seed, self._segments[-1]
        for kind, index, term, payload in self._pending:
            self._batch += encode_record(
                kind, index, term, payload, batch=batch_start, offset=batch_start + len(self._batch), seed=seed
            )
            if kind == KIND_ENTRY and index > segment.last_index:
                segment.last_index = index
        self._pending.clear()
        self._pending_bytes = 0

    def _write_batch(self) -> None:
        if self._written == len(self._batch):
            return
        try:
            self._file.write(bytes(memoryview(self._batch)[self._written :]))
        except OSError as error:
            if is_full(error):
                self._truncate_batch(self._written)
            raise
        self._written = len(self._batch)

    def _sync_batch(self) -> None:
        try:
            self._file.sync()
        except OSError as error:
            if is_full(error):  # the flush ran out of space, so any part of the batch may be lost
                self._truncate_batch(0)
            raise
        self._synced_bytes += len(self._batch)
        self._batch, self._written = bytearray(), 0
        if not self._pending:
            self.unsynced = False
            self.synced_index = self._entries[-1][1] if self._entries else 0  # the newest entry's index

    def _truncate_batch(self, written: int) -> None:
        """Truncate the file after `written` bytes of the batch, so that a retry neither repeats nor skips a byte."""
        try:
            self._file.truncate(self._synced_bytes + written)
        except OSError as error:
            self._broken = error
            raise
        self._written = written

    def _seal(self) -> None:
        """Record that everything so far was flushed. The seal is itself flushed with the next batch at the latest."""
        offset = self._synced_bytes
        committed = self._sealed_commit_index = min(self._commit_index, self.synced_index)  # never beyond the log (A4)
        self._batch += encode_record(KIND_SEAL, committed, 0, b"", batch=offset, offset=offset, seed=self._seed)
        with contextlib.suppress(DiskFull), self._handling_errors():
            self._slots.mark_end(self._segments[-1].number, offset)
            self._write_batch()

    def _slot_contents(self) -> Vote:
        """Return the current term and vote, together with the journal's current end."""
        return replace(self._slots.vote, last_segment=self._segments[-1].number, synced_bytes=self._synced_bytes)

    def _write_slots(self, vote: Vote) -> None:
        """Write the vote slots. If the disk is full, delete the reserve and try once more."""
        self._reserve.write_or_release(lambda: self._slots.write(vote))

    @contextlib.contextmanager
    def _handling_errors(self) -> Iterator[None]:
        """Raise `DiskFull` for a full disk, and make any other `OSError` permanent."""
        if self._broken is not None:
            raise self._broken
        try:
            yield
        except DiskFull:
            raise
        except OSError as error:
            if self._broken is None and is_full(error):
                raise DiskFull("the log of this node cannot be written", error) from error
            self._broken = self._broken or error
            raise
