"""Gets this node its share of the Kafka partitions, and tells its consumers (the *readers*) which ones to read.

Quorate does not use Kafka's consumer groups to assign partitions. It uses a *partitions table* in the ledger. The table
assigns partition *numbers*: the owner of number 3 reads partition 3 of the task topic and of every topic for delayed
tasks.

The table knows a node by its session. `NOBODY` stands for no session. A partition number passes through a node as
follows:

1. The node *volunteers*: it tells the table that its session can own partitions. Only Raft voters do this.
2. The table gives the session a *grant* for the number, and the readers start. Each new grant of a number has a higher
   *epoch*.
3. When the table wants to move the number to another node, it flags the grant as `is_leaving`.
4. The node *hands over*: its readers finish their work on the number, and it then releases the number in the table.

This module's thread wakes on every change of the table or the Raft group. It asks `NodeGrants` what to do, passes the
grants to the readers, and proposes the next change to the table. The thread never blocks, so a handover takes only two
Raft commands plus the readers' own work. While a node is absent, a second thread, `OwnerWatch`, lets the leader take
its partitions away.

Grants are read from the local replica of the ledger. A replica that has a grant also has everything that the previous
owner recorded about its tasks before the release, so a reader can start immediately.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from typing import Any, Protocol

from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.members.reachability import is_refused, next_silence_s, responsive_peers
from quorate.cluster.node.partitions.absences import Absences
from quorate.cluster.node.partitions.balance import NOBODY
from quorate.cluster.node.partitions.node_grants import NodeCondition, NodeGrants
from quorate.cluster.node.partitions.partitions_table import NUMBERS_MAX, PartitionsTable, evict_command
from quorate.cluster.values.log.ownership import Grant, PartitionReader
from quorate.cluster.watched_thread import Failed, OnDemandThread, WatchedThread
from quorate.consensus import ConsensusError, KeyService

SETTLED_S = 0.5  # between two checks of the readers and the lease while all is well
POLL_S = 0.1  # the same while this node waits for a leader, its partitions or Kafka
HANDING_OVER_S = 0.005  # between two checks of the readers during a handover
COMMAND_TIMEOUT_S = 1.0
CUT_OFF_S = 2.0  # a node that has not seen the leader for this long starts no tasks
LEAVE_WITHOUT_QUORUM_S = 1.0  # how long the readers get for their last commit when no quorum can accept the release

_log = logging.getLogger(__name__)


class CountingReader(PartitionReader, Protocol):
    """A reader that knows how many partition numbers its topics need."""

    @property
    def partition_count(self) -> int:
        """The largest partition count of the consumed topics, or 0 while it is unknown."""


class PartitionKeeper:
    """Volunteers for partitions and passes the grants to the readers. Any thread may use its public members.

    Args:
        context: The parts that the whole node shares. Its ledger is started, and replicates `table`.
        table: The partitions table.
        scanner: The reader of the task topic.
        others: The readers of the topics for delayed tasks.
    """

    def __init__(
        self,
        context: NodeContext,
        table: PartitionsTable,
        scanner: CountingReader,
        others: Sequence[CountingReader] = (),
    ) -> None:
        node, ledger, failed = context.settings.listen, context.ledger, context.failed
        self._node = node
        self._ledger = ledger
        self._table = table
        self._scanner = scanner
        self._readers = (scanner, *others)
        self._node_grants = NodeGrants()
        self._assigned: Mapping[int, Grant] = {}
        self._is_drained = self._is_stopping = False
        self._fully_assigned_session = NOBODY  # the last session that has received all of its partitions
        self._leader_seen_at = -math.inf  # while the leader is in sight, the time of the next step
        self._proposal: Future[Any] | None = None
        self._retry_at = 0.0
        self._wake = threading.Event()
        self._thread = WatchedThread("partitions", self._run, failed)
        self._owner_watch = OwnerWatch(node, ledger, table, failed)
        table.on_change = ledger.on_group_change = self._wake.set

    def start(self) -> None:
        """Start volunteering. Call this once the handlers are loaded and the readers run."""
        self._thread.start()

    def stop(self) -> None:
        """Stop without a handover. The readers keep their current grants."""
        self._thread.stopping.set()
        self._wake.set()
        self._thread.stop()
        self._owner_watch.stop()

    def leave(self, timeout_s: float) -> bool:
        """Hand over all numbers and never volunteer again. Return whether the table has recorded that in time."""
        self._is_stopping = True
        self._wake.set()
        started = time.monotonic()
        # `state.sessions` lists the sessions that still volunteer or own a number.
        while self._thread.is_alive() and (self._assigned or self._ledger.session in self._table.state.sessions):
            waited_s = time.monotonic() - started
            lacks_quorum = self.is_cut_off or not self._has_quorum(self._ledger.linked())
            if waited_s >= timeout_s or (lacks_quorum and (not self._assigned or waited_s >= LEAVE_WITHOUT_QUORUM_S)):
                return False
            time.sleep(HANDING_OVER_S)
        return not self._assigned

    def set_drained(self, is_drained: bool) -> None:
        """Set whether an operator has drained this node. A drained node owns partitions only as a last resort."""
        self._is_drained = is_drained
        self._wake.set()

    @property
    def has_drained(self) -> bool:
        """Whether a drain of this node has finished. The node may keep numbers if all other nodes are drained too."""
        session, state = self._ledger.session, self._table.state
        volunteer = state.volunteers.get(session or NOBODY)
        if volunteer is None or not volunteer.is_drained:
            # The table does not list this node as a drained volunteer, so it is done only if it has left altogether.
            return not self._assigned and session not in state.sessions
        # A drained volunteer is done when its readers have only numbers that it still owns, and none is about to move.
        owned = {number: each for number, each in enumerate(state.ownerships) if each.session == session}
        return owned.keys() >= self._assigned.keys() and not any(each.is_leaving for each in owned.values())

    @property
    def is_cut_off(self) -> bool:
        """Whether this node has no valid lease or has lost contact with the leader. It must then start no task."""
        return self._session() == NOBODY or time.monotonic() - self._leader_seen_at > CUT_OFF_S

    @property
    def trouble(self) -> str:
        """Why this node is not ready for tasks, or "". A missing quorum is not its fault, and is not reported."""
        session = self._session()
        if session in (NOBODY, self._fully_assigned_session) or self._is_drained or not self._may_own():
            return ""
        return "it is waiting for its share of the partitions"

    def _session(self) -> int:
        """Return this node's session, or `NOBODY` if its lease has expired."""
        session, until = self._ledger.lease()
        return session if time.monotonic() < until else NOBODY

    def _may_own(self) -> bool:
        return not self._is_stopping and self._node in self._ledger.members()

    def _has_quorum(self, peers: set[str]) -> bool:
        members = self._ledger.members()
        return 2 * len({self._node, *peers}.intersection(members)) > len(members)

    def _run(self) -> None:
        while not self._thread.stopping.is_set():
            self._wake.wait(self._step(time.monotonic()))
            self._wake.clear()

    def _step(self, now: float) -> float:
        """Pass the grants to the readers, propose a change to the table if needed, and return how long to sleep."""
        leader, peers = self._ledger.leader(), responsive_peers(self._ledger)
        sees_leader = self._has_quorum(peers) if leader == self._node else leader in peers
        self._leader_seen_at = now + SETTLED_S if sees_leader else min(self._leader_seen_at, now)
        self._owner_watch.start_if_needed()
        # Ask before reading the table, so that the table includes the effect of a proposal that has just finished.
        may_propose = sees_leader and self._may_propose(now)
        node = NodeCondition(
            session=self._session(),
            may_own=self._may_own(),
            is_drained=self._is_drained,
            has_trouble=any(reader.trouble for reader in self._readers),
            # How many numbers are needed, or 0 until the task topic's partition count is known.
            count=self._scanner.partition_count and min(NUMBERS_MAX, max(r.partition_count for r in self._readers)),
        )
        released = {
            number
            for number, grant in self._assigned.items()
            if grant.is_leaving and all(reader.has_released(number, grant.epoch) for reader in self._readers)
        }
        state = self._table.state
        command = self._node_grants.step(state, node, released, now)
        self._assign(self._node_grants.grants, released)
        if command is None:
            # A number's `target` is the session that should own it, and its `session` is the current owner.
            expects_more = any(
                each.target == node.session and each.session != node.session for each in state.ownerships
            )
            if node.session in state.volunteers and not expects_more:
                self._fully_assigned_session = node.session
        elif may_propose:
            self._proposal = self._ledger.command_future(command, timeout_s=COMMAND_TIMEOUT_S)
            self._proposal.add_done_callback(lambda _: self._wake.set())
        if any(each.is_leaving for each in self._assigned.values()):
            return HANDING_OVER_S
        is_waiting = node.has_trouble or not node.count or command is not None
        if is_waiting or not sees_leader or node.session == NOBODY:
            return POLL_S
        return min(SETTLED_S, next_silence_s(self._ledger), self._ledger.lease()[1] - now)

    def _may_propose(self, now: float) -> bool:
        """Return whether the next command may be proposed: one at a time, and with a pause after a failure."""
        if self._proposal is not None and self._proposal.done():
            if (error := self._proposal.exception()) is not None:
                _log.debug("partitions_not_reported why=%s", error)
                self._retry_at = now + POLL_S
            self._proposal = None
        return self._proposal is None and now >= self._retry_at

    def _assign(self, grants: Mapping[int, Grant], released: set[int]) -> None:
        """Pass changed grants to the readers, and log which numbers were gained, handed over or lost."""
        if grants == self._assigned:
            return
        for reader in self._readers:
            reader.assign(grants)
        old = {(number, grant.epoch) for number, grant in self._assigned.items()}
        new = {(number, grant.epoch) for number, grant in grants.items()}
        self._assigned = grants
        if old != new:
            gained = {number for number, _ in new - old}
            ended = {number for number, _ in old - new}
            handed_over, lost = ended & released, ended - released
            formatted = (",".join(map(str, sorted(numbers))) or "-" for numbers in (grants, gained, handed_over, lost))
            _log.info("partitions_changed owned=%s gained=%s handed_over=%s lost=%s", *formatted)


class OwnerWatch(OnDemandThread):
    """Takes the partitions from sessions that are closed, or whose node is absent or no longer votes.

    It is a thread of its own because probing a port can block. `node` is this node.
    """

    def __init__(self, node: str, ledger: KeyService, table: PartitionsTable, failed: Failed) -> None:
        super().__init__("owner-watch", self._watch, failed)
        self._node = node
        self._ledger = ledger
        self._table = table
        self._absences = Absences()

    def start_if_needed(self) -> None:
        if self._missing():
            self.start()

    def _watch(self) -> None:
        while not self.stopping.is_set():
            self._evict(missing := self._missing())
            if not missing:
                return
            self.stopping.wait(POLL_S)

    def _present(self) -> set[str]:
        return set(self._ledger.members()) & (responsive_peers(self._ledger) | {self._node})

    def _missing(self) -> dict[int, str | None]:
        """Return the sessions in the table that are absent, with their nodes, or closed, with None."""
        sessions = self._table.state.sessions  # read first, or a session that has just opened would seem closed
        nodes, present = {each.number: each.node for each in self._ledger.sessions() if each.open}, self._present()
        return {each: nodes.get(each) for each in sessions if nodes.get(each) not in present}

    def _evict(self, missing: Mapping[int, str | None]) -> None:
        """Note which sessions are absent, and on the leader evict those that are overdue or closed."""
        ledger, linked = self._ledger, self._ledger.linked() | {self._node}
        # A leader without a quorum cannot evict, and its proposal must not take effect after the others return.
        is_leader = ledger.leader() == self._node and 2 * len(self._present()) > len(ledger.members())
        absent = {session: node for session, node in missing.items() if node is not None}
        # A refused connection shows that the process is gone, which allows an earlier eviction.
        refusing = [each for each, node in absent.items() if is_leader and node not in linked and is_refused(node)]
        evicted = self._absences.overdue(absent, refusing, time.monotonic()) | (missing.keys() - absent.keys())
        if not (is_leader and evicted):
            return
        try:
            ledger.command(evict_command(evicted), timeout_s=COMMAND_TIMEOUT_S)
        except (ConsensusError, TimeoutError):
            return  # the next poll tries again
        for session in sorted(evicted):
            _log.info("partition_owner_evicted session=%d node=%s", session, absent.get(session, "(session closed)"))
