"""One member of the Raft group. It connects the Raft algorithm, the ledger and this process's calls, without threads.

A *call* is a command for the ledger, with a deadline and a callback, `end`, that receives the answer or the error.

The thread that owns the replica queues calls with `add`, and runs `step` in a loop. Each step, or *tick*, turns queued
calls into log entries if a leader is known, advances Raft (`raft_node.py`), and answers the calls whose entries were
applied. `raft.library` holds Raft's basic state, such as the term, the leader and the members.

Ticks also do the periodic work:

- They open and renew this node's session, which it needs for its calls. The leader closes expired sessions.
- They ping the peers with this node's status, version and state hashes, which reveal a replica that has diverged.
- They compare the peers' views of the group with this node's (`agreement.py`).
- They take snapshots and compact the log.

All external dependencies are constructor arguments: the disk (inside `storage`), the connections to peers,
clocks, randomness, and an executor that writes snapshots. The same code therefore runs under `RaftThread` in production
and deterministically in the simulator.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from typing import Any

from quorate.consensus.errors import ConsensusError, DataDirectoryError
from quorate.consensus.ledger.commands import Opcode
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.raft import messages
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.membership import MEMBERSHIP
from quorate.consensus.raft.raft_node import RaftNode
from quorate.consensus.replica.group_commit import GATHER_S, REGULAR_URGENT, Call, GroupCommit
from quorate.consensus.replica.leases import CHECK_EVERY_S, LeaseTracker, OwnLease
from quorate.consensus.replica.quorum_check import QuorumCheck
from quorate.consensus.replica.snapshot_job import SnapshotJob
from quorate.consensus.replica.state_hashes import StateHashes
from quorate.consensus.storage.directory import Storage
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.storage.records import REJOIN_ADVICE
from quorate.consensus.storage.snapshots import Snapshot

PING_EVERY_S = 1.0
# A ledger entry starts with a byte for its kind, `REGULAR` or `MEMBERSHIP`. A regular entry has a second byte, which
# says whether it is urgent, that is, must be flushed immediately.
REGULAR = REGULAR_URGENT[:1]


class Replica:
    """A node that one thread drives with `add` and `step`. If `step` raises, only `close` may be called afterward."""

    def __init__(
        self,
        environment: Environment,
        storage: Storage,
        *,
        wall: Callable[[], float],
        background: Executor,
        ledger: LedgerMachine | None = None,
        sync: SyncMode = SyncMode.ALWAYS,
    ) -> None:
        node, config, clock = environment.node, environment.config, environment.clock
        self.node = node
        self.config = config
        self._contacts = environment.contacts
        self.ledger = LedgerMachine() if ledger is None else ledger
        self.calls = GroupCommit(environment.rng.getrandbits(62))  # the argument is this process's random ID
        self._quorum_check = QuorumCheck(self.calls)
        self.hashes = StateHashes(node)
        self.lease = OwnLease(config.lease_s)
        self.status = b""  # the application's status, sent to the peers in every ping
        self.peer_status: dict[str, tuple[float, bytes]] = {}  # the time and status of each peer's last ping
        self.round_trips_ms: dict[str, float] = {}
        self._clock = clock
        self._wall_clock = wall
        self._links = environment.links
        self._lease_tracker = LeaseTracker(config.lease_s + config.lease_margin_s)
        self.on_message: Callable[[str, bytes], None] = lambda _peer, _data: None
        self._protocol_min = 0
        self._is_opening_session = self._is_logging_voters = False
        # The previous process renewed its lease before this one started, so that lease has ended by this time.
        self._previous_lease_ends_at = clock() + config.lease_s if config.outwaits_previous_session else float("-inf")
        self._renew_at = self._check_at = self._ping_at = self._ask_leader_at = float("-inf")
        self.snapshots = SnapshotJob(storage.snapshots, background, config, now=clock())
        snapshot = storage.snapshots.newest()
        if snapshot is not None:
            self._load(snapshot)
        self.raft = RaftNode(environment, storage, self, start=snapshot, sync=sync)
        self._announced_founding = self.raft.log.founding

    @property
    def session(self) -> int | None:
        return self.calls.session

    def add(self, call: Call) -> None:
        """Queue a call."""
        if call.is_membership_change:
            self._quorum_check.hold(call, self.raft.library.last_applied, self._clock())
        else:
            self.calls.add(call)

    def end_calls(self, reason: str) -> None:
        """End all calls at shutdown."""
        self._quorum_check.release_all()
        self.calls.end_all(reason)

    def repeat(self, call_id: str, call: Call) -> None:
        """Resend the entry of the earlier call `call_id`, whose outcome is unknown. `call` receives the answer."""
        self.calls.repeat(call_id, call, self._clock())

    def ping_soon(self) -> None:
        """Ping the peers in the next tick. Any thread may call this."""
        self._ping_at = float("-inf")

    def step(self, wait_s: float) -> None:
        """Run one tick, waiting at most `wait_s` for a message."""
        now = self._clock()
        self.calls.expire(now)  # first, so that a paused process does not propose calls that have timed out
        if self._quorum_check:
            self._check_held_changes(now)
        if self.raft.library.leader() is not None:
            self._open_or_renew_session(now)
            for command in self.calls.propose(now, int(self._wall_clock() * 1000)):
                self.raft.proposals.add(command, self.raft.library.last_applied)
        if now >= self._check_at:
            self._check_at = now + CHECK_EVERY_S
            self._check_leases_and_hashes(now)
            self._check_agreement(now)
        if now >= self._ping_at or self.raft.log.founding is not self._announced_founding:
            self._ping_at, self._announced_founding = now + PING_EVERY_S, self.raft.log.founding
            self._send_pings(sorted(self.raft.agreement.linked), now)
            self.raft.look_for_group(self._contacts, now)
        if self.raft.replication.needs_new_snapshot():
            self.snapshots.want()
        finished = self.snapshots.step(self.raft, self.ledger, now)
        if finished is not None:
            self.raft.compact(finished)
        if self.calls.waiting and self.calls.waits_for_more_calls(now):
            wait_s = min(wait_s, GATHER_S)
        self.raft.step(0.0 if self.snapshots.is_busy() else wait_s)

    def close(self) -> None:
        self.snapshots.abort()
        self.raft.close()

    # -- the `StateMachine` interface, which the Raft node calls

    def apply(self, command: bytes, index: int, term: int) -> None:
        """Apply a committed entry to the ledger, and answer this process's calls in it."""
        if (entry := ledger_entry(command)) is not None:
            applied = self.ledger.apply(entry, term)
            self._exclude_old_peers()
            if applied.proposer == self.calls.proposer:
                self.calls.answered(applied.seq, applied.answers, self._clock())
            if command.startswith(MEMBERSHIP):
                self._end_membership_changes()
        self.hashes.applied(index, self.ledger.hash)
        self.snapshots.applied(len(command))

    def install(self, snapshot: Snapshot) -> None:
        """Load a snapshot from the leader, and answer this process's calls whose entries it includes."""
        self._load(snapshot)
        for seq, answers in self.ledger.stored_answers(self.calls.proposer).items():
            self.calls.answered(seq, answers, self._clock())
        # The snapshot may include membership changes.
        self._end_membership_changes()

    def has_applied_membership_change(self) -> bool:
        return bool(self.ledger.members.voters)

    def connected(self, peer: str) -> None:
        """Send a ping as the first message on a new link."""
        self._send_pings([peer], self._clock())

    def proposes_soon(self) -> bool:
        """Return whether this node has calls that are queued or in flight."""
        return bool(self.calls.waiting or self.calls.in_flight)

    def is_duplicate(self, proposer: int, seq: int) -> bool:
        """Return whether an entry has already been applied, or is too old to be applied.

        An entry is identified by `proposer`, the random ID of the process that proposed it, and its sequence number.
        """
        return self.ledger.is_duplicate(proposer, seq)

    def ping(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a received ping or pong: record and answer a ping, or measure the round trip from a pong."""
        now = self._clock()
        if message["type"] == "pong":
            self.round_trips_ms[peer] = (now - message["at"]) * 1000
            progress = messages.progress_of(message)  # empty if the peer is no longer the leader
            if progress and self._quorum_check and peer == self.raft.library.leader():
                self._quorum_check.on_progress(progress)
            return
        self.peer_status[peer] = (now, message["status"])
        for index, state_hash in messages.hashes_of(message):
            self.hashes.record(peer, index, state_hash)
        if type(leader := message.get("leader")) is str and leader:
            self.raft.look_for_group([leader], now)
        progress = self.raft.proposals.prepare_change(messages.nodes_of(message.get("candidates")) or ())
        self._links.send(peer, {"type": "pong", "at": message["at"], "progress": progress})

    def _load(self, snapshot: Snapshot) -> None:
        """Load a verified snapshot. Raise `DataDirectoryError` if an incompatible version wrote it."""
        self.snapshots.loaded(snapshot)
        try:
            self.ledger.load(snapshot.take_sections())
        except (ValueError, TypeError, KeyError, IndexError) as error:
            raise DataDirectoryError(
                f"the snapshot at entry {snapshot.head.index} of {self.node} was written by a version that this "
                f"program cannot read ({error}): run the version that wrote it, or {REJOIN_ADVICE}"
            ) from error
        self._exclude_old_peers()

    def _exclude_old_peers(self) -> None:
        """Disconnect the peers whose protocol version is below the ledger's minimum, if that has increased.

        This must happen before those peers learn that the entry with the increase is committed.
        """
        if (protocol := self.ledger.protocol_min) > self._protocol_min:
            self._protocol_min = protocol
            self._links.require(protocol)

    # -- membership changes

    def _check_held_changes(self, now: float) -> None:
        """Refuse the overdue changes, and get the leader's progress report for the others."""
        self._quorum_check.expire(now)
        if self.raft.library.is_leader():
            self._quorum_check.on_progress(self.raft.proposals.prepare_change(self._quorum_check.candidates()))
        elif now >= self._ask_leader_at and (leader := self.raft.library.leader()) is not None:
            self._ask_leader_at = now + self.config.heartbeat_s
            self._send_pings([leader], now)

    def _end_membership_changes(self) -> None:
        self._quorum_check.release_all()
        self.calls.end_membership_changes(self.ledger.members.voters, self._clock())

    # -- this node's session, and the leases of all sessions

    def _open_or_renew_session(self, now: float) -> None:
        """Open a session if this node has none, or renew it when that is due."""
        if self.calls.session is None:
            # A replica that lags may miss the previous session. Its nonce is then outdated too, and is refused.
            is_waiting = now < self._previous_lease_ends_at and self.ledger.sessions.has_open_session(self.node)
            if not self._is_opening_session and not is_waiting:
                self._is_opening_session = True
                nonce = self.ledger.sessions.next_nonce(self.node)
                command = [Opcode.OPEN_SESSION, self.node, nonce]
                self._add_internal_call(command, partial(self._session_opened, now), now, opens_session=True)
        elif now >= self._renew_at:
            self._renew_at = now + self.config.lease_s / 4
            session = self.calls.session
            self._add_internal_call([Opcode.RENEW, session], partial(self._session_renewed, session, now), now)

    def _add_internal_call(
        self,
        command: list[Any],
        end: Callable[[Any, ConsensusError | None], None],
        now: float,
        *,
        opens_session: bool = False,
    ) -> None:
        deadline = now + self.config.lease_s
        self.calls.add_first(Call(command=lambda _: command, end=end, deadline=deadline, opens_session=opens_session))

    def _session_opened(self, sent_at: float, number: Any, error: ConsensusError | None) -> None:
        self._is_opening_session = False
        if error is None:
            self.calls.session = number
            self.lease.opened(number, sent_at)
            self._renew_at = float("-inf")

    def _session_renewed(self, session: int, sent_at: float, _answer: Any, error: ConsensusError | None) -> None:
        if error is None:
            self.lease.renewed(session, sent_at)
        elif not self.ledger.sessions.open(session):
            # The ledger has closed the session. A failed renewal alone, such as a timeout, does not end it.
            self.lease.lost(session)
            if self.calls.session == session:
                self.calls.session = None

    def _check_leases_and_hashes(self, now: float) -> None:
        """As the leader, close expired sessions. On any node, raise if its state differs from a quorum's."""
        if self.raft.library.is_leader():
            open_sessions = [
                (number, session.renewals) for number, session in self.ledger.sessions.items() if session.open
            ]
            for number in self._lease_tracker.overdue(self.raft.library.term, open_sessions, now):
                # The ledger ignores this command if the count of renewals has changed in the meantime.
                command = [Opcode.CLOSE_SESSION, number, dict(open_sessions)[number]]
                self._add_internal_call(command, lambda _answer, _error: None, now)
        divergence = self.hashes.divergence(self.raft.library.members)
        if divergence is not None:
            raise RuntimeError(divergence)

    def _check_agreement(self, now: float) -> None:
        """Compare the views of the group. As the leader, repair those of the peers by logging the voters."""
        self.raft.agreement.check(now)
        if not self._is_logging_voters and self.raft.agreement.must_log_voters():
            self._is_logging_voters = True
            voters = list(self.raft.library.members)
            command = [Opcode.GROUP, voters, voters]
            deadline = now + self.config.lease_s
            self.calls.add(
                Call(command=lambda _: command, end=self._voters_logged, deadline=deadline, is_membership_change=True)
            )

    def _voters_logged(self, _answer: Any, _error: ConsensusError | None) -> None:
        self._is_logging_voters = False

    def _send_pings(self, peers: list[str], now: float) -> None:
        hashes = [list(pair) for pair in self.hashes.recent()]
        ping = {
            "type": "ping",
            "at": now,
            "status": self.status,
            "hashes": hashes,
            "leader": self.raft.library.leader() or "",
            "group": self.raft.agreement.own_view().plain(),
            "candidates": self._quorum_check.candidates(),
        }
        for peer in peers:
            self._links.send(peer, ping)


def ledger_entry(command: bytes) -> bytes | None:
    """Return the ledger entry inside a Raft log entry, or `None` if it has none."""
    kind = command[:1]
    if kind == REGULAR:
        return command[2:]  # after the bytes for the kind and the urgency
    return command[1:] if kind == MEMBERSHIP else None
