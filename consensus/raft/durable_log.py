"""The log of a node and its disk: no acknowledgement leaves, and no vote is given, for what is not flushed (B1, I5).

Entries are added to the journal, one flush serves all that came together, and only then the acknowledgements that waited are sent.
Without room on the disk nothing is acknowledged, voted for or led, and what waits is written when there is room again (B7).
"""

from __future__ import annotations

import logging
from typing import Any

from quorate.consensus.raft.append_check import LogEntry
from quorate.consensus.raft.elections import LogEnd
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.library import Library
from quorate.consensus.raft.membership import GroupLog, group_change
from quorate.consensus.storage.directory import Storage
from quorate.consensus.storage.disk import DiskFull
from quorate.consensus.storage.snapshots import SnapshotHead

LOG = logging.getLogger("quorate.consensus")
DISK_FULL_RETRY_S = 0.5


def is_urgent(command: bytes) -> bool:
    """Somebody waits for it. Of others, mostly marks, a power cut may take the last with `--sync interval`."""
    return command[1:2] != b"\x00"


class DurableLog:
    """`groups`: the changes of the group that are in the log. `sync_interval_s` above 0: marks may wait so long for their flush.
    `flush_count` and `flush_s`: flushes of the disk since the start, and the time that they took."""

    def __init__(
        self, environment: Environment, library: Library, storage: Storage, groups: GroupLog, sync_interval_s: float
    ) -> None:
        self.journal, self.groups = storage.journal, groups
        self.must_catch_up = storage.must_catch_up
        self.disk_full: str | None = None
        self.urgent = False  # something unsynced must not wait for the interval's flush
        self._environment, self._library, self._sync_interval_s = environment, library, sync_interval_s
        self._record_caught_up, self._has_caught_up = storage.caught_up, False
        self._sync_at = self._disk_retry_at = 0.0
        self.flush_count, self.flush_s = 0, 0.0
        self._acks: list[tuple[str, dict[str, Any]]] = []

    def end(self) -> LogEnd:
        _, index, term = self.journal[-1]
        return LogEnd(term, index)

    def add(self, entry: LogEntry) -> None:
        command, index, term = entry
        self.journal.add(command, index, term)
        if is_urgent(command):
            self.urgent = True
        change = group_change(command)
        if change is not None:
            self.groups.append(index, change.after)

    def cut(self, index: int) -> None:
        """Removes all entries from `index` on."""
        self.journal.deleteEntriesFrom(index - self.journal[0][1])
        self.groups.cut(index)
        self.urgent = True

    def begin_anew(self, head: SnapshotHead) -> None:
        """The log is only the last entries of a snapshot."""
        self.journal.clear()
        self.journal.add(*head.before)
        self.journal.add(*head.last)
        self.groups = GroupLog(head.members, head.last[1])
        self.urgent = True

    def caught_up(self) -> None:
        """Nothing is missing any more that this node may once have acknowledged. Recorded with the next flush, behind what was missing."""
        self._has_caught_up = self.must_catch_up

    def acknowledge(self, peer: str, answer: dict[str, Any]) -> None:
        """Sends `answer` after the next flush, if the term is still the same."""
        self._acks.append((peer, answer))

    def flush(self) -> None:
        now = self._environment.clock()
        if self.disk_full is None or now >= self._disk_retry_at:
            try:
                self._to_disk(now)
            except DiskFull as full:
                self.stand_back(full, now)
            else:
                if self.disk_full is not None:
                    LOG.warning("disk_has_room node=%s: the node acknowledges writes again", self._environment.node)
                    self.disk_full = None
        acks, self._acks = self._acks, []
        if self.disk_full is None:
            for peer, message in acks:
                if message["term"] == self._library.term:
                    self._environment.links.send(peer, message)

    def _to_disk(self, now: float) -> None:
        if self._has_caught_up:
            self.urgent = True
        if self.journal.unsynced:
            if not self.urgent and now < self._sync_at:
                self.journal.write()
            else:
                began = self._environment.clock()
                self.journal.sync()
                self.flush_count, self.flush_s = self.flush_count + 1, self.flush_s + self._environment.clock() - began
                self.urgent, self._sync_at = False, now + self._sync_interval_s
        if self._has_caught_up:
            self._record_caught_up()
            self._has_caught_up = self.must_catch_up = False

    def stand_back(self, full: DiskFull, now: float) -> None:
        if self.disk_full is None:
            LOG.error("disk_full node=%s: %s; no writes are acknowledged until then", self._environment.node, full)
        self.disk_full = str(full)
        self._disk_retry_at = now + DISK_FULL_RETRY_S
        if self._library.is_leader():
            self._library.follow(None)
