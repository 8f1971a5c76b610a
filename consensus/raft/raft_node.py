"""One Raft node without threads: assembles its components and defines the order of a tick.

A *tick* is one iteration of the event loop of pysyncobj, the Raft library (`library`). The library calls back into
`RaftNode` for most steps. In each tick, the node:

1. Starts an election campaign if the leader has been silent.
2. Advances the commit index if it is the leader, by counting the acknowledgments that earlier ticks received.
3. Applies committed entries (`apply_committed`).
4. Appends proposed commands to the log and sends them to the followers, if it is the leader (`submit_proposals`).
5. Flushes the log, handles incoming messages, and flushes again (`receive`).

A follower sends its acknowledgments only after a flush, and a leader flushes new entries before the next tick counts
them. An entry is therefore on disk before this node acknowledges it or counts itself toward the quorum (B1, I5).

IDs such as B1 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from quorate.consensus.raft.agreement import Agreement
from quorate.consensus.raft.append_check import first_index
from quorate.consensus.raft.campaigns import Campaigns
from quorate.consensus.raft.durable_log import DurableLog
from quorate.consensus.raft.environment import Environment, StateMachine
from quorate.consensus.raft.library import Library
from quorate.consensus.raft.message_handlers import MessageHandlers
from quorate.consensus.raft.peers import Peers
from quorate.consensus.raft.proposals import Proposals
from quorate.consensus.raft.recovery import load_membership_history, reconcile_journal
from quorate.consensus.raft.replication import Replication
from quorate.consensus.storage.directory import Storage
from quorate.consensus.storage.disk import DiskFull
from quorate.consensus.storage.founding import founding_in
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.storage.snapshots import Snapshot
from quorate.consensus.transport.links import Connected, Disconnected, Received

LONG_PAUSE_S = 0.15  # after a pause this long, pending messages are handled before any timeout is evaluated
TIMER_S = 0.02  # the resolution of heartbeat and election timers, and a candidate's polling interval
APPLY_ENTRIES_MAX = 512  # per tick, so that a long backlog does not delay heartbeats (D5)


class RaftNode:
    """A Raft node. `start` is the snapshot from which the state machine `machine` was loaded, if any.

    One thread calls all methods. Other threads may call `library.leader` and `library.connected`.
    """

    def __init__(
        self,
        environment: Environment,
        storage: Storage,
        machine: StateMachine,
        *,
        start: Snapshot | None = None,
        sync: SyncMode = SyncMode.ALWAYS,
    ) -> None:
        reconcile_journal(storage.journal, start)
        memberships = load_membership_history(storage.journal, storage.founders, start)
        library = Library(environment, memberships.current, storage.journal, self)
        if start is not None:
            library.restored(start.head.index)
        interval_s = environment.config.sync_interval_s if sync is SyncMode.INTERVAL else 0.0
        log = DurableLog(environment, library, storage, memberships, interval_s)
        if start is not None:
            log.learn_snapshot(start.head)
        replication = Replication(
            storage.journal,
            storage.snapshots,
            environment.links.send,
            next_index=library.next_index,
            match_index=library.match_index,
            chunk_bytes=environment.config.snapshot_chunk_bytes,
            voters_at=self.members_at,
        )
        peers = Peers(environment, library, replication)
        proposals = Proposals(environment, library, log, peers, replication, machine)
        agreement = Agreement(environment, library, log, peers, proposals, machine)
        campaigns = Campaigns(environment, library, log, agreement)
        self._handlers = MessageHandlers(
            environment, library, log, campaigns, agreement, replication, proposals, storage.snapshots, machine
        )
        self.library = library
        self.log = log
        self.snapshots = storage.snapshots
        self.replication = replication
        self.agreement = agreement
        self.proposals = proposals
        self.campaigns = campaigns
        self._peers = peers
        self._machine = machine
        self._name = environment.node
        self._clock = environment.clock
        self._links = environment.links
        self._config = environment.config
        self._ticked_at = self._clock()
        # Called before each wait, to wake the threads whose calls have been answered. It may shorten the wait.
        self.before_wait: Callable[[float], float] = lambda wait_s: wait_s

    # -- methods for the `Replica` that drives this node

    def members_at(self, index: int) -> tuple[str, ...]:
        """Return the members as of the committed entry `index`."""
        return self.log.memberships.at(index)

    def step(self, wait_s: float) -> None:
        """Run one tick. An exception, such as corruption, divergence or an I/O error, means that the node must stop."""
        now = self._clock()
        if now - self._ticked_at > LONG_PAUSE_S:
            self.receive(0.0)
        self._ticked_at = now
        self._peers.expire_invitations(now)
        self.agreement.propose_founding()
        if self.campaigns.must_campaign:  # the leader is transferring leadership to this node
            self.library.cap_election_deadline(float("-inf"))  # expires the election timeout
        if self._handlers.fatal_error is None:
            self.library.tick(wait_s)
        if self._handlers.fatal_error is not None:
            raise self._handlers.fatal_error

    def look_for_group(self, nodes: Iterable[str], now: float) -> None:
        """Dial these nodes if this is a new or non-voting node that does not know the leader or the members.

        The members that it has stored may all have moved, and it may be connected only to followers, which do not send
        the log.
        """
        library = self.library
        # Until it has caught up, a node may wrongly count itself as a voter, and so wait in vain to be dialed.
        may_be_unknown = self._name not in library.members or self.log.must_catch_up
        if may_be_unknown and (library.leader() is None or not library.members):
            self._peers.invite(nodes, now)

    def compact(self, index: int) -> None:
        """Drop the entries that the stored snapshot at `index` covers, except for a tail for lagging followers."""
        journal = self.log.journal
        first = first_index(journal)
        keep_from = min(index, self.library.last_applied) - self._config.kept_entries
        if keep_from > first:
            journal.deleteEntriesTo(keep_from - first)
        self.log.memberships.compact(index)
        # On disk, the log must reach back to the older snapshot, which is the fallback if the newest is corrupt.
        older = self.snapshots.older_index()
        if older is not None:
            with suppress(DiskFull):  # the next compaction tries again
                journal.drop_segments_below(min(older, first_index(journal)))

    def close(self) -> None:
        try:
            self.library.close()
        finally:
            self.replication.close()
            self.log.journal._destroy()

    # -- callbacks for the library, which the `RaftCallbacks` protocol in `library.py` specifies

    def may_campaign(self) -> bool:
        return self.campaigns.may_campaign()

    def unanimous(self) -> bool:
        """Return whether every member granted the pre-vote for the current campaign."""
        return self.campaigns.unanimous

    def become_leader(self) -> None:
        """Take over as leader after winning an election."""
        self.replication.begin()
        self.log.urgent = True  # the next flush must not wait for the sync interval
        # Even if this node once lost entries, it need not catch up any more: it was elected by all members, or by
        # members that have lost no data.
        self.log.caught_up()
        self.library.start_leading()
        if len(self.library.members) == 1:  # the library commits in this same tick, counting only this node
            self.log.flush()

    def apply_committed(self) -> bool:
        """Apply up to `APPLY_ENTRIES_MAX` committed entries. Return whether to send the commit index immediately."""
        library, journal = self.library, self.log.journal
        first, applied = first_index(journal), library.last_applied
        until = min(library.commit_index, applied + APPLY_ENTRIES_MAX)
        for index in range(applied + 1, until + 1):
            command, _, term = journal[index - first]
            try:
                self._machine.apply(command, index, term)
            except Exception as error:  # after any error, the command may be half applied, so the node must stop (D2)
                self._handlers.fatal_error = error
                raise
            if self.log.founding is None:
                self.log.learn_founding(founding_in(command))
            self.log.terms.applied(index, term)
            library.last_applied = index
        # If another entry follows soon, its append carries the commit index.
        return applied < until and not self.proposals and not self._machine.proposes_soon()

    def submit_proposals(self) -> None:
        """Append and replicate the queued proposals, or forward them to the leader."""
        self.proposals.submit()

    def send_appends(self, nodes: Iterable[Any], *, heartbeat: bool, now: float) -> None:
        """Send each node the entries that it lacks. If `heartbeat` is true, send a heartbeat to those that lack none."""
        term, commit_index = self.library.term, self.library.commit_index
        self.replication.begin_round()
        for node in sorted(nodes, key=lambda node: str(node.id)):
            self.replication.send_to(node, term=term, commit_index=commit_index, heartbeat=heartbeat, now=now)

    def receive(self, wait_s: float) -> None:
        """Flush the log, wait up to `wait_s` for network events, handle them, and flush again."""
        wait_s = self.before_wait(wait_s)
        self.log.flush()
        if self._is_busy():
            wait_s = 0.0
        else:
            wait_s = min(wait_s, max(TIMER_S, self.library.next_timer() - self._clock()))
            if self.proposals:
                wait_s = min(wait_s, self.proposals.wait_s())
        for event in self._links.receive(wait_s):
            match event:
                case Connected(peer):
                    self._machine.connected(peer)
                    self.agreement.on_connected(peer)
                case Disconnected(peer):
                    self.agreement.on_disconnected(peer)
                    if peer == self.library.leader():
                        self.campaigns.on_leader_lost()
                case Received(peer, message):
                    self._handlers.handle(peer, message)
        self.log.flush()

    def _is_busy(self) -> bool:
        """Return whether the next tick has work to do without receiving a message."""
        library = self.library
        return (
            self._handlers.fatal_error is not None
            or self.proposals.is_due()
            or library.commit_index > library.last_applied
            or (self._is_sole_leader() and library.commit_index < self.log.end().index)
        )

    def _is_sole_leader(self) -> bool:
        """Return whether this leader is the only member, so that its flush commits entries and no answer wakes it."""
        return self.library.is_leader() and self.log.disk_full is None and len(self.library.members) == 1
