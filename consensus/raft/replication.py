"""The leader's side of replication: decides what each follower gets next, and handles its answers.

All I/O goes through the given `send` function and snapshot store. `next_index` and `match_index` belong to pysyncobj,
the Raft library, and are keyed by its node objects. pysyncobj computes the commit index from `match_index`.

Entries are pipelined: the leader advances `next_index` as it sends them, and may have `UNANSWERED_MAX` appends in
flight to each follower. If a follower reports a *mismatch*, meaning that an append does not fit onto its log, the
leader *goes back*: it lowers `next_index` and sends again from there (E1).

A follower that needs entries that are no longer in memory gets a snapshot in chunks. While the leader has to wait for
chunks to be acknowledged, it sends only one empty message, a *probe*, per heartbeat (E3).

A follower that may have lost acknowledged entries, for example with its disk, must *catch up*: receive all committed
entries again. Each of its answers to an append says whether it has.

IDs such as E1 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

from collections.abc import Callable, MutableMapping
from dataclasses import dataclass, field
from typing import Any

from quorate.consensus.raft.append_check import Log, LogEntry, first_index, last_index, term_at
from quorate.consensus.raft.snapshot_transfer import CHUNK_BYTES, Transfer
from quorate.consensus.storage.snapshots import SnapshotStore

UNANSWERED_MAX = 32  # messages with entries in flight to one follower
REFUSALS_MAX = 2  # times that a follower may discard a snapshot before a new one is taken
BATCH_BYTES_MAX = 256 * 1024  # per message; a quarter of the largest frame
BATCH_ENTRIES_MAX = 512


@dataclass(slots=True)
class MessageNumbers:
    """Numbers a leader's messages, so that each answer can be matched to its message.

    Each message has the term and an increasing number, and the answer echoes both. Three kinds of answers are stale:

    - An answer from another term (A3).
    - An answer to a message that was sent on an earlier connection, because the follower may have lost power since.
    - A mismatch for a message that was sent before the leader last went back. Going back again for each of these would
      resend the same entries repeatedly (E1).
    """

    sent: int = 0
    # By peer: `sent` when its connection last changed.
    _linked_at: dict[str, int] = field(init=False, default_factory=dict)
    # By peer: `sent` when the leader last went back.
    _went_back_at: dict[str, int] = field(init=False, default_factory=dict)
    # By peer: the numbers of unanswered appends.
    _in_flight: dict[str, list[int]] = field(init=False, default_factory=dict)

    def begin(self) -> None:
        """Start a new term as leader. The numbering continues from the previous term."""
        self._went_back_at.clear()
        self._in_flight.clear()

    def next(self) -> int:
        """Return the number for a new message. The same message may go to several peers."""
        self.sent += 1
        return self.sent

    def entries_sent(self, peer: str, number: int) -> None:
        self._in_flight.setdefault(peer, []).append(number)

    def unanswered(self, peer: str) -> int:
        """Return the number of messages with entries that are in flight to `peer`."""
        return len(self._in_flight.get(peer, ()))

    def is_current(self, peer: str, echo: int) -> bool:
        """Return whether `echo`, the number that an answer returns, was sent on the current connection."""
        return self._linked_at.get(peer, 0) < echo <= self.sent

    def answered(self, peer: str, echo: int) -> None:
        """Stop counting the messages up to number `echo` as in flight."""
        waiting = self._in_flight.get(peer)
        if waiting and waiting[0] <= echo:
            self._in_flight[peer] = [number for number in waiting if number > echo]

    def may_go_back(self, peer: str, echo: int) -> bool:
        """Return whether to go back for this mismatch. If so, mismatches for all messages sent so far become stale."""
        if echo <= self._went_back_at.get(peer, 0):
            return False
        self._went_back_at[peer] = self.sent
        self._in_flight.pop(peer, None)
        return True

    def forget(self, peer: str) -> None:
        """Ignore answers to all messages sent so far, because the connection has opened or closed."""
        self._in_flight.pop(peer, None)
        self._linked_at[peer] = self.sent


class Replication:
    """The replication state of all followers. `begin` resets it whenever this node becomes the leader."""

    def __init__(
        self,
        log: Log,
        snapshots: SnapshotStore,
        send: Callable[[str, dict[str, Any]], bool],
        next_index: MutableMapping[Any, int],
        match_index: MutableMapping[Any, int],
        chunk_bytes: int = CHUNK_BYTES,
        voters_at: Callable[[int], tuple[str, ...]] = lambda _index: (),
    ) -> None:
        self._log = log
        self._snapshots = snapshots
        self._send = send
        self.next_index = next_index
        self.match_index = match_index
        self.chunk_bytes = chunk_bytes
        self._voters_at = voters_at
        self.numbers = MessageNumbers()
        self._transfers: dict[Any, Transfer] = {}
        self._round_messages: dict[int, dict[str, Any]] = {}  # the appends built since `begin_round`
        # The followers that have reported on this connection that they have caught up, and when they last did.
        self._caught_up: dict[Any, float] = {}

    def begin(self) -> None:
        self.numbers.begin()
        self._caught_up.clear()
        self.close()

    def close(self) -> None:
        for transfer in self._transfers.values():
            transfer.file.close()
        self._transfers.clear()

    def link_changed(self, node: Any) -> None:
        """Reset a node's progress after its connection has opened or closed, because it may have lost power."""
        self.numbers.forget(node.id)
        self._caught_up.pop(node, None)
        if node in self.match_index:
            self.match_index[node] = 0
            self.next_index[node] = last_index(self._log) + 1

    def include(self, node: Any) -> None:
        """Start tracking a new member. Entries that it acknowledged earlier, as a non-voting node, still count."""
        self.next_index.setdefault(node, last_index(self._log) + 1)
        self.match_index.setdefault(node, 0)

    def remove(self, node: Any) -> None:
        self.next_index.pop(node, None)
        self.match_index.pop(node, None)
        if (transfer := self._transfers.pop(node, None)) is not None:
            transfer.file.close()

    def missing_entries(self, node: Any) -> int | None:
        """Return how many entries a node lacks, or `None` if it has not reported that it has caught up.

        A node that has not caught up votes only for a candidate that every member would elect. Making it a voter could
        therefore leave the group unable to elect a leader.
        """
        return last_index(self._log) - self.match_index[node] if node in self._caught_up else None

    def progress(self, since: float) -> dict[str, int]:
        """Return the last acknowledged index of each follower that has caught up and has answered since that time."""
        recent = (node for node, at in self._caught_up.items() if at >= since and node in self.match_index)
        return {node.id: self.match_index[node] for node in recent}

    def begin_round(self) -> None:
        """Start a round of sends, in which followers at the same index share one message that is encoded once."""
        self._round_messages.clear()

    def send_to(self, node: Any, *, term: int, commit_index: int, heartbeat: bool, now: float) -> None:
        """Send `node` the entries that it lacks, until `UNANSWERED_MAX` appends are in flight.

        If no entries are sent, send an empty append. If `heartbeat` is true, the follower must answer it.
        Otherwise the append is *quiet*: it only updates the commit index, and is not answered.
        """
        if node not in self.next_index:
            return
        if self.next_index[node] <= first_index(self._log):  # the preceding entry is no longer in memory
            self._send_snapshot(node, term=term, heartbeat=heartbeat, now=now)
            return
        if (transfer := self._transfers.pop(node, None)) is not None:
            transfer.file.close()
        sent = False
        next_index = self.next_index[node]
        while next_index <= last_index(self._log) and self.numbers.unanswered(node.id) < UNANSWERED_MAX:
            message = self._append_message(next_index, term, commit_index, quiet=False)
            if not self._send(node.id, message):
                break
            self.numbers.entries_sent(node.id, message["number"])
            next_index += len(message["entries"])
            self.next_index[node] = next_index
            sent = True
        if not sent:
            self._send(node.id, self._append_message(next_index, term, commit_index, quiet=not heartbeat, empty=True))

    def answered(self, node: Any, message: dict[str, Any], now: float) -> None:
        """Handle an answer from this term. Raise `ValueError` if it acknowledges an entry that was never sent."""
        echo = message["echo"]
        if node not in self.next_index or not self.numbers.is_current(node.id, echo):
            return
        self.numbers.answered(node.id, echo)
        if message["type"] == "snapshot_ack":
            transfer = self._transfers.get(node)
            if transfer is not None and message["index"] == transfer.file.index:
                transfer.answered(message["offset"], now)
            return
        if message["caught_up"]:
            self._caught_up[node] = now
        next_index = message["next_node_idx"]
        if not 1 <= next_index <= last_index(self._log) + 1:
            if message["success"]:
                raise ValueError(f"it claims entry {next_index - 1}, which this leader does not have")
            return
        if message["success"]:
            self.match_index[node] = max(self.match_index[node], next_index - 1)
            self.next_index[node] = max(self.next_index[node], next_index)
        elif message["reset"] and self.numbers.may_go_back(node.id, echo):  # "reset" reports a mismatch
            self.next_index[node] = max(next_index, self.match_index[node] + 1)

    def needs_new_snapshot(self) -> bool:
        """Return whether a follower keeps discarding the snapshot, which suggests that the local file is corrupt."""
        return any(transfer.restarts >= REFUSALS_MAX for transfer in self._transfers.values())

    def _append_message(
        self, next_index: int, term: int, commit_index: int, *, quiet: bool, empty: bool = False
    ) -> dict[str, Any]:
        """Return the append that starts at `next_index`, reusing this round's message if there is one."""
        cache_key = -next_index if empty else next_index  # the sign separates empty appends from those with entries
        message = self._round_messages.get(cache_key)
        if message is None:
            message = self._round_messages[cache_key] = {
                "type": "append_entries",
                "term": term,
                "number": self.numbers.next(),
                "commit_index": commit_index,
                "prev_index": next_index - 1,
                "prev_term": term_at(self._log, next_index - 1),
                "entries": [] if empty else _batch_from(self._log, next_index - first_index(self._log)),
                "quiet": quiet,
            }
            if message["prev_index"] == 1:  # the follower's log may be empty, and the log need not list the voters
                message["voters"] = list(self._voters_at(commit_index))
        return message

    def _send_snapshot(self, node: Any, *, term: int, heartbeat: bool, now: float) -> None:
        """Start or continue a snapshot transfer. Switch to a newer snapshot if this one is outdated or refused."""
        transfer = self._transfers.get(node)
        if transfer is None:
            file = self._snapshots.newest_file()
            if file is None:
                return
            transfer = self._transfers[node] = Transfer(file, now, self.chunk_bytes)
        elif transfer.file.index < first_index(self._log) or transfer.restarts >= REFUSALS_MAX:
            file = self._snapshots.newest_file()
            if file is not None and file.index > transfer.file.index:
                transfer.file.close()
                transfer = self._transfers[node] = Transfer(file, now, self.chunk_bytes)
        messages = transfer.chunks(now)
        if not messages and heartbeat:
            messages = [transfer.probe()]
        for message in messages:
            stamped = {**message, "term": term, "number": self.numbers.next()}
            if not self._send(node.id, stamped):
                transfer.sent = min(transfer.sent, message["offset"])  # continue from this chunk next time
                break


def _batch_from(log: Log, start: int) -> list[LogEntry]:
    """Return the entries for one append. `start` is a position in the in-memory log, not a Raft index."""
    entries: list[LogEntry] = []
    size = 0
    for position in range(start, min(len(log), start + BATCH_ENTRIES_MAX)):
        entry = log[position]
        size += len(entry[0]) + 24  # the command, plus an allowance for its index, term and framing
        if entries and size > BATCH_BYTES_MAX:
            break
        entries.append(entry)
    return entries
