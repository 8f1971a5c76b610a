"""Stores Raft log entries on disk, and holds back their acknowledgments until they are stored.

The journal can *write* entries, after which they survive a crash of the process, or *sync* them, after which they also
survive a power failure.

The node adds entries and queues acknowledgments as messages arrive, and then calls `DurableLog.flush`. That stores all
new entries together, and only then sends the acknowledgments. By default, it always syncs. With `--sync interval`, it
syncs if a change is *urgent* or the interval has passed, and otherwise only writes.

While the disk is full, the node does not acknowledge, vote or lead. It stores the pending entries once there is space.

docs/develop/consensus.md lists these rules as B1, B7 and I5.
"""

from __future__ import annotations

import logging
from typing import Any

from quorate.consensus.raft.append_check import LogEntry, first_index
from quorate.consensus.raft.elections import LogEnd
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.library import Library
from quorate.consensus.raft.membership import MembershipHistory, decode_membership_change
from quorate.consensus.raft.term_history import TermHistory
from quorate.consensus.storage.directory import Storage
from quorate.consensus.storage.disk import DiskFull
from quorate.consensus.storage.founding import Founding
from quorate.consensus.storage.snapshots import SnapshotHead

LOG = logging.getLogger("quorate.consensus")
DISK_FULL_RETRY_S = 0.5


def is_urgent(command: bytes) -> bool:
    """Return whether an entry must be synced before it is acknowledged, even with `--sync interval`.

    Most entries that are not urgent record that a task was executed.
    """
    return command[1:2] != b"\x00"  # `group_commit.py` sets the second byte


class DurableLog:
    """The journal, together with the acknowledgments that wait for its next flush.

    If `sync_interval_s` is positive, entries that are not urgent may stay unsynced for that long. `library` wraps
    pysyncobj, which holds this node's Raft term and role.

    Attributes:
        memberships: The history of the Raft group's membership, according to the entries in the log.
        must_catch_up: Whether this node may have lost entries that it acknowledged, for example with its disk. While
            this is set, the node votes only in unanimous elections. The flag is stored on disk.
        terms: The term history of the applied entries.
        founding: The group's founding record, once this node knows that it is committed.
        disk_full: The error message while the disk is full, otherwise `None`.
        flush_count, flush_s: The number of syncs since the start, and their total duration.
    """

    def __init__(
        self,
        environment: Environment,
        library: Library,
        storage: Storage,
        memberships: MembershipHistory,
        sync_interval_s: float,
    ) -> None:
        self.journal = storage.journal
        self.memberships = memberships
        self.must_catch_up = storage.must_catch_up
        self.founding = storage.founding
        self.terms = TermHistory(None)
        self.disk_full: str | None = None
        self.urgent = False  # whether the next `flush` must sync, regardless of the sync interval
        self._environment = environment
        self._library = library
        self._sync_interval_s = sync_interval_s
        self._storage = storage
        self._is_catch_up_complete = False  # set by `caught_up`, until `flush` has cleared `must_catch_up`
        self._sync_at = self._disk_retry_at = 0.0
        self.flush_count = 0
        self.flush_s = 0.0
        self._acks: list[tuple[str, dict[str, Any]]] = []

    def end(self) -> LogEnd:
        """Return the term and index of the last entry."""
        _, index, term = self.journal[-1]
        return LogEnd(term, index)

    def is_empty(self) -> bool:
        """Return whether the log has only the first entry, with which every log starts."""
        return self.journal[-1][1] == 1

    def replace_founders(self, voters: tuple[str, ...]) -> None:
        """Store the voters at the start of a log that is still empty. Raises `DiskFull`."""
        self._storage.store_founders(voters)
        self.memberships = MembershipHistory(voters)

    def learn_founding(self, founding: Founding | None) -> None:
        """Keep a committed founding record, unless one is already known. The next `flush` stores it."""
        self.founding = self.founding or founding

    def learn_snapshot(self, head: SnapshotHead) -> None:
        """Take the founding record and the term history from a snapshot that the state machine has loaded."""
        self.learn_founding(head.founding)
        self.terms = TermHistory(head)

    def add(self, entry: LogEntry) -> None:
        command, index, term = entry
        self.journal.add(command, index, term)
        if is_urgent(command):
            self.urgent = True
        change = decode_membership_change(command)
        if change is not None:
            self.memberships.append(index, change.after)

    def truncate(self, index: int) -> None:
        """Remove all entries from `index` on."""
        self.journal.deleteEntriesFrom(index - first_index(self.journal))
        self.memberships.truncate(index)
        self.urgent = True

    def reset_to_snapshot(self, head: SnapshotHead) -> None:
        """Restart the log from a snapshot. It then contains only the last two entries that the snapshot covers."""
        self.journal.clear()
        self.journal.add(*head.before)
        self.journal.add(*head.last)
        self.memberships = MembershipHistory(head.members, head.index)
        self.urgent = True

    def caught_up(self) -> None:
        """Note that this node again has every entry that it acknowledged. The next `flush` clears `must_catch_up`."""
        self._is_catch_up_complete = self.must_catch_up

    def acknowledge(self, peer: str, answer: dict[str, Any]) -> None:
        """Send `answer` after the next flush, unless the term has changed by then."""
        self._acks.append((peer, answer))

    def flush(self) -> None:
        """Store the new entries, then send the pending acknowledgments. If the disk is full, drop those instead."""
        now = self._environment.clock()
        if self.disk_full is None or now >= self._disk_retry_at:
            try:
                self._write_or_sync(now)
            except DiskFull as full:
                self.suspend_writes(full, now)
            else:
                if self.disk_full is not None:
                    LOG.warning("disk_has_room node=%s: the node acknowledges writes again", self._environment.node)
                    self.disk_full = None
        acks, self._acks = self._acks, []
        if self.disk_full is None:
            for peer, message in acks:
                if message["term"] == self._library.term:
                    self._environment.links.send(peer, message)

    def _write_or_sync(self, now: float) -> None:
        """Sync the journal if that is urgent or due, and otherwise only write it. Complete a catch-up."""
        if self.founding is not None and self._storage.founding is None:
            self._storage.store_founding(self.founding)
        if self._is_catch_up_complete:
            self.urgent = True  # the recovered entries must be synced before `must_catch_up` is cleared
        if self.journal.unsynced:
            if not self.urgent and now < self._sync_at:
                self.journal.write()
            else:
                started_at = self._environment.clock()
                self.journal.sync()
                self.flush_count += 1
                self.flush_s = self.flush_s + self._environment.clock() - started_at
                self.urgent, self._sync_at = False, now + self._sync_interval_s
        if self._is_catch_up_complete:
            self._storage.caught_up()
            self._is_catch_up_complete = self.must_catch_up = False

    def suspend_writes(self, full: DiskFull, now: float) -> None:
        """Stop acknowledging writes because the disk is full. A leader also steps down."""
        if self.disk_full is None:
            LOG.error("disk_full node=%s: %s; no writes are acknowledged until then", self._environment.node, full)
        self.disk_full = full.strerror or str(full)
        self._disk_retry_at = now + DISK_FULL_RETRY_S
        if self._library.is_leader():
            self._library.follow(None)
