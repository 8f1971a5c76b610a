"""Mutants of durability and storage. Each function disables one fix in this process; see `registry.py`."""

from __future__ import annotations

from random import Random
from typing import Any

from quorate.consensus.raft import raft_node as binding
from quorate.consensus.raft.durable_log import DurableLog
from quorate.consensus.raft.message_handlers import MessageHandlers
from quorate.consensus.storage import records, snapshots
from quorate.consensus.storage.directory import Storage
from quorate.consensus.storage.journal import Journal
from quorate.consensus.storage.snapshots import SnapshotReceiver, SnapshotStore, TemporaryFile
from quorate.consensus.storage.votes import VoteSlots


class _NeverSynced:
    """A file whose sync does nothing."""

    def __init__(self, file: Any) -> None:
        self._file = file

    def sync(self) -> None:
        """Do nothing."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)


def no_sync_of_the_log() -> None:
    sync_batch = Journal._sync_batch

    def unsynced(self: Any) -> None:
        file, self._file = self._file, _NeverSynced(self._file)
        try:
            sync_batch(self)
        finally:
            self._file = file

    Journal._sync_batch = unsynced  # type: ignore[method-assign]


def acks_before_the_flush() -> None:
    flush = DurableLog.flush

    def hasty(self: Any) -> None:
        acks, self._acks = self._acks, []
        for peer, message in acks:
            self._environment.links.send(peer, message)
        flush(self)

    DurableLog.flush = hasty  # type: ignore[method-assign]


def leader_counts_before_its_disk() -> None:
    """Usually delay the leader's flush, so that it counts its own entries before they are on disk."""
    flush = DurableLog.flush

    def lazy(self: Any) -> None:
        chance = Random(self._environment.clock()).random()
        if self._library.is_leader() and not self._acks and self.journal.unsynced and chance < 0.9:
            return
        flush(self)

    DurableLog.flush = lazy  # type: ignore[method-assign]


def no_sync_of_the_vote() -> None:
    opened = VoteSlots.__init__

    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        opened(self, *args, **kwargs)
        self._files = [_NeverSynced(file) for file in self._files]

    VoteSlots.__init__ = init  # type: ignore[method-assign]


def no_sync_of_snapshots() -> None:
    created = TemporaryFile.__init__

    def init(self: Any, *args: Any, **kwargs: Any) -> None:
        created(self, *args, **kwargs)
        self._file = _NeverSynced(self._file)

    TemporaryFile.__init__ = init  # type: ignore[method-assign]


def dump_drops_the_log() -> None:
    """Use pysyncobj's startup rule: discard a log that does not start with the snapshot's last two entries."""

    def reconcile_journal(journal: Any, start: Any) -> None:
        if start is not None and (len(journal) < 2 or journal[0] != start.head.before or journal[1] != start.head.last):
            journal.clear()
            journal.add(*start.head.before)
            journal.add(*start.head.last)
            journal.sync()

    binding.reconcile_journal = reconcile_journal  # type: ignore[assignment]


def log_reaches_back_to_the_newer_snapshot_only() -> None:
    def newest(self: Any) -> int | None:
        names = self._names()
        return int(names[-1].split("-")[1]) if names else None

    SnapshotStore.older_index = newest  # type: ignore[method-assign]


def log_rewritten_in_place() -> None:
    """Compaction empties the file and writes the rest of the log into it again, as the library does."""
    forget = Journal.deleteEntriesTo

    def rewrite(self: Any, entry_to: int) -> None:
        forget(self, entry_to)
        if len(self._segments) == 1 and not self.unsynced:
            self._file.truncate(self._header_bytes)
            self._synced_bytes, self._batch, self._written = self._header_bytes, bytearray(), 0
            for command, index, term in self._entries:
                self._record(0, index, term, command)
            self.sync()

    Journal.deleteEntriesTo = rewrite  # type: ignore[method-assign]


def stored_commit_index() -> None:
    """Store the commit index as soon as it is received, and trust it at the next start."""

    def store(self: Any, index: int) -> None:
        self._disk.commit_index = index

    def stored(self: Any) -> int:
        return getattr(self._disk, "commit_index", 1)

    take = MessageHandlers._apply_append

    def take_and_store(self: Any, accept: Any) -> None:
        take(self, accept)
        self._log.journal.setRaftCommitIndex(accept.commit_index)

    Journal.setRaftCommitIndex, Journal.getRaftCommitIndex = store, stored  # type: ignore[method-assign]
    MessageHandlers._apply_append = take_and_store  # type: ignore[method-assign]


def no_stored_commit_index() -> None:
    Journal.getRaftCommitIndex = lambda self: 1


def no_checksums() -> None:
    records.crc32c = lambda *_: 0  # type: ignore[assignment]
    snapshots.crc32c = lambda *_: 0  # type: ignore[assignment]


def one_vote_slot() -> None:
    """Write only the first vote slot, so that a torn write falls back to the stale second slot."""

    def write(self: Any, vote: Any) -> None:
        from quorate.consensus.storage.votes import _encode

        self._files[0].write_at(len(self._header), _encode(self._counter + 1, vote))
        self._files[0].sync()
        self._counter += 1
        self.vote = vote

    VoteSlots.write = write  # type: ignore[method-assign]


def chunks_are_not_numbered() -> None:
    """Treat each chunk as the next one, and install the resulting snapshot before validating it."""
    original = MessageHandlers._snapshot_chunk

    def take(self: Any, peer: str, message: dict[str, Any]) -> None:
        if message["data"] and message["index"] > self._library.commit_index:
            receiver = self._snapshots.receiver(
                message["index"], message["snapshot_term"], message["size"], message["sha256"]
            )
            message = {**message, "offset": receiver.offset}
        original(self, peer, message)

    def finish(self: Any, _check: Any = None) -> Any:
        index, term, *_ = self.wanted
        data = self._disk.read(self._file.name)
        self._file.install(lambda name: self._install(name, (b"", index, term)))
        return snapshots.decode_snapshot(data, "the snapshot", self._cluster)

    MessageHandlers._snapshot_chunk = take  # type: ignore[method-assign]
    SnapshotReceiver.finish = finish  # type: ignore[method-assign]


def a_full_disk_is_overlooked() -> None:
    """Acknowledge entries that could not be written."""
    DurableLog.suspend_writes = lambda self, full, now: None  # type: ignore[method-assign]


def forgetful_nodes_vote() -> None:
    """Let a node with a wiped or unsynced disk vote like any other."""
    Storage.must_catch_up = property(lambda self: False)  # type: ignore[assignment,method-assign]
