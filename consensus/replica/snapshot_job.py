"""Takes a snapshot incrementally, a few milliseconds per tick, while commits continue.

The ledger is frozen at one index with copy-on-write. Each tick of the Raft loop serializes a few *sections*, named
pieces of that state, and passes them to a background executor for writing. The last background job flushes and renames
the file, and deletes all but the newest two snapshots. Only then does the log drop the entries that the snapshot
covers.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Executor, Future

from quorate.consensus.config import LedgerConfig
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.raft.append_check import first_index
from quorate.consensus.raft.raft_node import RaftNode
from quorate.consensus.storage.disk import DiskFull
from quorate.consensus.storage.snapshots import Snapshot, SnapshotHead, SnapshotStore, SnapshotWriter

LOG = logging.getLogger("quorate.consensus")
SECTIONS_WAITING_MAX = 16  # submitted to the executor but not yet written
# A tick serializes one section, which takes a few milliseconds at most. To keep up with a heavy load, it serializes more
# in proportion to the entries that the last tick applied.
APPLIED_BYTES_PER_SECTION = 4096
RETRY_S = 5.0  # after a full disk
# A restart replays the entries since the last snapshot, which takes far longer per byte than loading it. So a snapshot
# is also due when they exceed this size plus this share of the last one.
REPLAY_BYTES, REPLAY_SHARE = 2 << 20, 0.03
# Above this size, the configured time and entries between snapshots grow in proportion. Otherwise, a ledger of 500 MB
# would write 700 GB a day even while idle.
LARGE_BYTES = 64 << 20


class SnapshotJob:
    """Takes one node's snapshots, one at a time. The Raft thread calls `step` in each tick."""

    def __init__(self, store: SnapshotStore, background: Executor, config: LedgerConfig, *, now: float) -> None:
        self._store = store
        self._background = background
        self._config = config
        self._started_at = now
        self._retry_at = float("-inf")
        self._last_index, self._last_bytes = 1, 0  # of the newest snapshot
        self._requested = False
        self._tick_bytes = self._replay_bytes = 0
        self._writer: SnapshotWriter | None = None
        self._sections: Iterator[tuple[str, bytes]] | None = None
        self._index = self._bytes = 0  # of the snapshot in progress
        self._pending_writes: deque[Future[None]] = deque()
        self._finish: Future[None] | None = None

    def loaded(self, snapshot: Snapshot) -> None:
        """Count from this snapshot, with which the node has started or which it has received."""
        self._last_index, self._last_bytes = snapshot.head.index, sum(len(data) for _, data in snapshot.sections)
        self._replay_bytes = 0

    def want(self) -> None:
        """Request a snapshot as soon as any new entry has been applied."""
        if self._writer is None:
            self._requested = True

    def applied(self, entry_bytes: int) -> None:
        self._replay_bytes += entry_bytes
        self._tick_bytes += entry_bytes
        if self._replay_bytes > REPLAY_BYTES + REPLAY_SHARE * self._last_bytes:
            self.want()

    def is_busy(self) -> bool:
        """Return whether the next tick has a section to serialize and therefore should not wait."""
        return self._sections is not None and len(self._pending_writes) < SECTIONS_WAITING_MAX

    def step(self, raft: RaftNode, ledger: LedgerMachine, now: float) -> int | None:
        """Advance the snapshot. Return its index from the call that finishes it, and `None` from all other calls.

        Disk errors raise `OSError`, except for a full disk, after which the snapshot is retried later.
        """
        try:
            return self._step(raft, ledger, now)
        except DiskFull as full:
            LOG.error("snapshot_put_off: %s; retrying in %g s", full, RETRY_S)
            self.abort()
            self._requested, self._retry_at = True, now + RETRY_S
            return None

    def _step(self, raft: RaftNode, ledger: LedgerMachine, now: float) -> int | None:
        applied_bytes, self._tick_bytes = self._tick_bytes, 0
        while self._pending_writes and self._pending_writes[0].done():
            self._pending_writes.popleft().result()
        if self._finish is not None:
            # A section may have failed since the loop above. Its error must be raised first, as it is the cause.
            if self._pending_writes or not self._finish.done():
                return None
            self._finish.result()
            self._last_index, self._last_bytes = max(self._last_index, self._index), self._bytes
            self._finish = self._writer = None
            return self._index
        if self._writer is None:
            if now >= self._retry_at and self._is_due(raft, now):
                self._begin(raft, ledger, now)
            return None
        assert self._sections is not None
        for _ in range(1 + applied_bytes // APPLIED_BYTES_PER_SECTION):
            if len(self._pending_writes) >= SECTIONS_WAITING_MAX:
                break
            section = next(self._sections, None)
            if section is None:
                self._sections = None
                self._finish = self._background.submit(self._writer.finish)
                break
            self._bytes += len(section[1])
            self._pending_writes.append(self._background.submit(self._writer.write_section, *section))
        return None

    def _is_due(self, raft: RaftNode, now: float) -> bool:
        new_entries = raft.library.last_applied - self._last_index  # `library` is pysyncobj
        if new_entries <= 0:
            # Keep the next snapshot half an interval away, or the first entry after an idle period would trigger it.
            self._started_at = max(self._started_at, now - self._config.snapshot_every_s / 2)
            return False
        scale = max(1.0, self._last_bytes / LARGE_BYTES)
        every_s, entries = scale * self._config.snapshot_every_s, scale * self._config.snapshot_entries
        return self._requested or new_entries >= entries or now - self._started_at >= every_s

    def _begin(self, raft: RaftNode, ledger: LedgerMachine, now: float) -> None:
        log, index = raft.log.journal, raft.library.last_applied
        position = index - first_index(log)
        if position < 1:  # a snapshot also stores the entry before its last one
            return
        self._requested, self._started_at, self._index = False, now, index
        self._replay_bytes = self._bytes = 0
        head = SnapshotHead(
            last=log[position],
            before=log[position - 1],
            members=raft.members_at(index),
            founding=raft.log.founding,
            term_starts=raft.log.terms.starts(),
        )
        self._writer = self._store.writer(head)
        self._sections = iter(ledger.freeze())

    def abort(self) -> None:
        """Discard the unfinished snapshot. Its file is removed after the pending writes have ended."""
        writer, self._writer, self._sections, self._finish = self._writer, None, None, None
        self._pending_writes.clear()
        if writer is not None:
            self._background.submit(writer.abort)
