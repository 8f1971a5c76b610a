"""Commands on their way into the log: appended by the leader, forwarded to it by others (shell).

Proposals that wait are appended and sent together. An entry wakes each node about as often as ten of them do, and each node that runs tasks
sends its own marks. So marks, for which nobody waits as for a claim, wait while a majority has not yet what was appended before.
A change of the group is appended only when membership.py sees nothing against it; a refused one is dropped, for its proposer repeats it.
While leadership is handed over nothing is appended, or the successor's log would be too short to win.
"""

from __future__ import annotations

import logging
from collections import deque

from quorate.consensus.raft import membership
from quorate.consensus.raft.durable_log import DurableLog, is_urgent
from quorate.consensus.raft.environment import Environment, StateMachine
from quorate.consensus.raft.library import Library
from quorate.consensus.raft.peers import Peers
from quorate.consensus.raft.replication import Replication

LOG = logging.getLogger("quorate.consensus")
PROPOSALS_BYTES_MAX = 64 << 20  # of all proposers together; beyond it they repeat (E8)
PATIENT_S = 0.005  # no longer than that: a follower may be away
HAND_OVER_S = 0.2  # for the follower to be elected; a leader that still leads then goes on


class Proposals:
    def __init__(
        self,
        environment: Environment,
        library: Library,
        log: DurableLog,
        peers: Peers,
        replication: Replication,
        machine: StateMachine,
    ) -> None:
        self._name, self._links, self._clock = environment.node, environment.links, environment.clock
        self._library, self._log, self._peers = library, log, peers
        self._replication, self._machine = replication, machine
        self._waiting: deque[tuple[bytes, int | None]] = deque()
        self._waiting_bytes = 0
        self._hands_over_until = self._appended_at = float("-inf")
        self._is_patient = True  # all that wait

    def add(self, command: bytes, applied: int | None = None) -> None:
        """Taken at the next tick, or soon; dropped when there is no leader: repeat it. `applied`: how far its proposer had applied the
        log, which version 0.1 does not say."""
        if self._waiting_bytes + len(command) <= PROPOSALS_BYTES_MAX:
            self._waiting.append((command, applied))
            self._waiting_bytes += len(command)
            self._is_patient = self._is_patient and not is_urgent(command)

    def __len__(self) -> int:
        return len(self._waiting)

    def may_be_taken(self) -> bool:
        return bool(self._waiting) and self.wait_s() == 0

    def wait_s(self) -> float:
        """Until what waits may be taken."""
        if not (self._waiting and self._library.is_leader()):
            return 0.0
        until = self._hands_over_until
        if self._is_patient and self._library.commit_index < self._log.end().index:
            until = max(until, self._appended_at + PATIENT_S)
        return max(0.0, until - self._clock())

    def hand_over(self, successor: str | None = None) -> None:
        """Asks this follower, or the most advanced one, to campaign now, if it has every entry; nothing is appended meanwhile. Best
        effort: call it until this node does not lead."""
        if self._clock() >= self._hands_over_until:
            self._hands_over_until = self._clock() + HAND_OVER_S
            self._library.transfer_leadership(successor)

    def take(self) -> None:
        """All that wait: appended and sent together, forwarded, or dropped when no leader is known."""
        if not self.may_be_taken():
            return
        commands, self._waiting, self._waiting_bytes, self._is_patient = self._waiting, deque(), 0, True
        if not self._library.is_leader():
            if (leader := self._library.leader()) is not None and self._log.disk_full is None:
                for command, applied in commands:
                    self._links.send(leader, {"type": "apply_command", "command": command, "applied": applied})
            return
        self._appended_at = self._clock()
        for command, applied in commands:
            change = membership.group_change(command)
            if change is None:
                if command[:1] == membership.MEMBERSHIP:
                    continue  # none that this version understands
            elif not self._may_change(change, applied):
                continue
            self._log.add((command, self._log.end().index + 1, self._library.term))
            if change is not None:
                self._peers.regroup(self._log.groups.current)
        self._library.replicate()

    def _may_change(self, change: membership.GroupChange, applied: int | None) -> bool:
        learners = self._library.learners()
        is_known = self._machine.knows(change.proposer, change.seq)
        why = membership.refusal(
            change,
            group=self._library.members,
            change_in_log=self._log.groups.changed_at > self._library.last_applied,
            own_term_applied=self._library.has_applied_own_term(),
            known=is_known,
            proposer_lags=applied is not None and applied < self._log.groups.changed_at,
            leader=self._name,
            missing_entries={node.id: self._replication.missing_entries(node) for node in learners},
        )
        if why is not None:
            LOG.info("group_change_waits node=%s: %s", self._name, why)
            if not is_known:
                there = {*self._library.members, *(node.id for node in learners)}
                self._peers.invite(sorted({*change.after} - there), self._clock())
            if self._name not in change.after and self._name in change.before:
                self.hand_over()
        return why is None
