"""Queues proposed commands, which a leader appends and any other node forwards to the leader.

Queued proposals are appended and sent together, because sending ten entries wakes a follower about as often as sending
one. To make these batches larger, the leader holds the queue back for up to `BATCH_WAIT_S` while earlier entries are
uncommitted. It does so only if no queued proposal is *urgent*. For example, a request to run a task is urgent, because
the task cannot start until it is committed. A record that a task has finished is not.

A membership change is appended only if `membership.py` allows it. Otherwise it is dropped, and its proposer repeats it.
Nothing is appended during a leadership transfer, because the successor's log would then be too short to win.

`Library` wraps pysyncobj, the Raft library, which tracks this node's role, term and commit index.
IDs such as E8 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Collection

from quorate.consensus.raft import membership
from quorate.consensus.raft.durable_log import DurableLog, is_urgent
from quorate.consensus.raft.environment import Environment, StateMachine
from quorate.consensus.raft.library import Library
from quorate.consensus.raft.peers import Peers
from quorate.consensus.raft.replication import Replication

LOG = logging.getLogger("quorate.consensus")
PROPOSALS_BYTES_MAX = 64 << 20  # for all proposers together; further proposals are dropped and must be repeated (E8)
BATCH_WAIT_S = 0.005  # the longest wait for earlier entries to commit, which can be slow if a follower is down
HAND_OVER_S = 0.2  # time for the successor to be elected; after that, this leader resumes appending


class Proposals:
    """One node's queue of proposals. Each Raft tick calls `submit`, which empties the queue once it is due."""

    def __init__(
        self,
        environment: Environment,
        library: Library,
        log: DurableLog,
        peers: Peers,
        replication: Replication,
        machine: StateMachine,
    ) -> None:
        self._environment = environment
        self._library = library
        self._log = log
        self._peers = peers
        self._replication = replication
        self._machine = machine
        self._name = self._environment.node
        self._links = self._environment.links
        self._clock = self._environment.clock
        self._waiting: deque[tuple[bytes, int | None]] = deque()  # command, and its proposer's applied index
        self._waiting_bytes = 0
        self._hand_over_ends_at = self._appended_at = float("-inf")
        self._has_urgent = False  # whether any queued proposal is urgent

    def add(self, command: bytes, applied: int | None = None) -> None:
        """Queue a command. It is dropped if the queue is full or there is no leader, so the proposer must repeat it.

        `applied` is the proposer's applied index, if it is known.
        """
        if self._waiting_bytes + len(command) <= PROPOSALS_BYTES_MAX:
            self._waiting.append((command, applied))
            self._waiting_bytes += len(command)
            self._has_urgent = self._has_urgent or is_urgent(command)

    def __len__(self) -> int:
        return len(self._waiting)

    def is_due(self) -> bool:
        return bool(self._waiting) and self.wait_s() == 0

    def wait_s(self) -> float:
        """Return the seconds until the queue is due. Only a leader waits, for a leadership transfer or to batch."""
        if not (self._waiting and self._library.is_leader()):
            return 0.0
        until = self._hand_over_ends_at
        if not self._has_urgent and self._library.commit_index < self._log.end().index:
            until = max(until, self._appended_at + BATCH_WAIT_S)
        return max(0.0, until - self._clock())

    def hand_over(self, successor: str | None = None) -> None:
        """Ask `successor`, or the most advanced follower, to campaign if it has every entry, and pause appends.

        This is best effort: call it repeatedly until this node is no longer the leader.
        """
        if self._clock() >= self._hand_over_ends_at:
            self._hand_over_ends_at = self._clock() + HAND_OVER_S
            self._library.transfer_leadership(successor)

    def submit(self) -> None:
        """Append and replicate all queued proposals, forward them to the leader, or drop them if there is no leader."""
        if not self.is_due():
            return
        commands, self._waiting, self._waiting_bytes, self._has_urgent = self._waiting, deque(), 0, False
        if not self._library.is_leader():
            if (leader := self._library.leader()) is not None and self._log.disk_full is None:
                for command, applied in commands:
                    self._links.send(leader, {"type": "apply_command", "command": command, "applied": applied})
            return
        self._appended_at = self._clock()
        for command, applied in commands:
            # `change` is `None` for an ordinary command, which is always appended.
            change = membership.decode_membership_change(command)
            if change is None:
                if command[:1] == membership.MEMBERSHIP:
                    continue  # a membership command that this version cannot decode
            elif not self._may_change(change, applied):
                continue
            self._log.add((command, self._log.end().index + 1, self._library.term))
            if change is not None:  # in Raft, a new membership applies as soon as it is in the log
                self._peers.set_members(self._log.memberships.current)
        self._library.replicate()

    def prepare_change(self, candidates: Collection[str]) -> dict[str, int]:
        """As the leader, dial any absent `candidates`, and return the last index of each responsive member or candidate.

        Any other node returns an empty dict.
        """
        if not self._library.is_leader():
            return {}
        self._invite(candidates)
        wanted = {self._name, *self._library.members, *candidates}
        return {node: index for node, index in self._progress().items() if node in wanted}

    def _progress(self) -> dict[str, int]:
        since = self._clock() - self._environment.config.election_max_s
        return {**self._replication.progress(since), self._name: self._log.end().index}

    def _invite(self, nodes: Collection[str]) -> None:
        present = {*self._library.members, *(node.id for node in self._library.learners())}
        self._peers.invite(sorted({*nodes} - present), self._clock())

    def _may_change(self, change: membership.MembershipChange, applied: int | None) -> bool:
        """Return whether to append a membership change now, and otherwise work toward allowing it.

        The proposer will repeat a change that is dropped. So that it can succeed then, this method connects to a node
        that is to be added, or starts a leadership transfer if this node is to be removed.
        """
        learners = self._library.learners()  # connected nodes that receive the log but are not members
        is_already_applied = self._machine.is_duplicate(change.proposer, change.seq)
        responsive = self._progress()
        why = membership.refusal(
            change,
            group=self._library.members,
            change_in_log=self._log.memberships.changed_at > self._library.last_applied,
            own_term_applied=self._library.has_applied_own_term(),
            known=is_already_applied,
            proposer_lags=applied is not None and applied < self._log.memberships.changed_at,
            leader=self._name,
            missing_entries={node.id: self._replication.missing_entries(node) for node in learners},
            responsive=responsive,
        )
        if why is not None:
            LOG.info("group_change_waits node=%s: %s", self._name, why)
            if not is_already_applied:
                self._invite(change.after)
            is_leaving = self._name not in change.after and self._name in change.before
            if is_leaving and not membership.quorum_refusal(change.after, responsive):
                self.hand_over()
        return why is None
