"""Handles the Raft messages from a node's peers.

Each message is validated and passed to the component that decides on it. `Library` wraps pysyncobj, which holds the
term, the role and the commit index. Some message types keep pysyncobj's names: "next_node_idx" answers an append,
"apply_command" forwards a proposal to the leader, and "timeout_now" transfers leadership.

IDs such as A9 refer to entries in docs/develop/consensus.md.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Any

from quorate.consensus.raft import messages
from quorate.consensus.raft.agreement import Agreement
from quorate.consensus.raft.append_check import Accept, Divergence, Mismatch, check_append, term_at
from quorate.consensus.raft.campaigns import Campaigns
from quorate.consensus.raft.durable_log import DurableLog
from quorate.consensus.raft.environment import Environment, StateMachine
from quorate.consensus.raft.library import Library, library_node
from quorate.consensus.raft.proposals import Proposals
from quorate.consensus.raft.replication import Replication
from quorate.consensus.raft.term_history import Fork, lacks_entry
from quorate.consensus.storage.disk import DiskFull
from quorate.consensus.storage.snapshots import Snapshot, SnapshotHead, SnapshotStore

LOG = logging.getLogger("quorate.consensus")


class MessageHandlers:
    """Dispatches one node's incoming messages. The caller must stop the node once `fatal_error` is set."""

    def __init__(
        self,
        environment: Environment,
        library: Library,
        log: DurableLog,
        campaigns: Campaigns,
        agreement: Agreement,
        replication: Replication,
        proposals: Proposals,
        snapshots: SnapshotStore,
        machine: StateMachine,
    ) -> None:
        self._environment = environment
        self._library = library
        self._log = log
        self._campaigns = campaigns
        self._agreement = agreement
        self._replication = replication
        self._proposals = proposals
        self._snapshots = snapshots
        self._machine = machine
        self.fatal_error: BaseException | None = None  # the error that must stop this node
        self._name = self._environment.node
        self._links = self._environment.links
        self._clock = self._environment.clock

    def handle(self, peer: str, message: dict[str, Any]) -> None:
        if self.fatal_error is not None:
            return
        problem = messages.validation_error(message)
        if problem is not None:
            LOG.warning("message_refused node=%s peer=%s: the message %s", self._name, peer, problem)
            return
        if not self._agreement.admits(peer, message):
            return
        match message["type"]:
            case "append_entries":
                self._append_entries(peer, message)
            case "snapshot_chunk":
                self._snapshot_chunk(peer, message)
            case "next_node_idx" | "snapshot_ack":
                self._acknowledged(peer, message)
            case "newer_term":
                self._adopt_if_newer(message)
            case "apply_command":
                if self._library.is_leader():
                    applied = message.get("applied")
                    self._proposals.add(message["command"], applied if type(applied) is int else None)
            case "pre_vote":
                self._campaigns.answer_pre_vote(peer, message)
            case "pre_vote_answer":
                self._adopt_if_newer(message)
                self._campaigns.count_pre_vote(peer, message)
            case "request_vote":
                self._campaigns.answer_vote_request(peer, message)
            case "response_vote":
                self._campaigns.count_vote(peer, message)
            case "timeout_now":
                if message["term"] == self._library.term and peer == self._library.leader():
                    self._campaigns.must_campaign = True
            case "ping" | "pong":
                self._machine.ping(peer, message)
            case "message":
                self._machine.on_message(peer, message["data"])

    def _adopt_if_newer(self, message: dict[str, Any]) -> bool:
        """Become a follower in the message's term if that term is newer, and return whether it was."""
        if message["term"] <= self._library.term:
            return False
        self._campaigns.adopt(message["term"])
        return True

    # -- from a leader

    def _accept_leader(self, peer: str, term: int) -> bool:
        """Accept `peer` as the leader of `term` if possible, and return whether to process its message.

        A leader with an older term is sent the current one (A9). No message is processed while the disk is full.
        """
        own_term = self._library.term
        if term < own_term:
            self._links.send(peer, {"type": "newer_term", "term": own_term})
            return False
        if self._library.is_leader() and term == own_term:
            self.fatal_error = RuntimeError(
                f"{peer} and {self._name} are both the leader of term {term}: stopping this node"
            )
            return False
        if term > own_term or self._library.vote is None:
            # Record a vote for the leader, in case this node has already voted in this term and lost the record.
            self._campaigns.adopt(term, vote=peer)
        self._campaigns.on_leader_message(peer)
        self._agreement.follow(peer)
        return self._log.disk_full is None

    def _append_entries(self, peer: str, message: dict[str, Any]) -> None:
        entries = messages.entries_of(message)
        if entries is None:
            LOG.warning("message_refused node=%s peer=%s: its entries have a gap", self._name, peer)
            return
        if not self._accept_leader(peer, message["term"]):
            return
        self._campaigns.leader_commit_index = max(self._campaigns.leader_commit_index, message["commit_index"])
        if self._log.is_empty() and message["prev_index"] == 1:
            try:
                self._agreement.learn_voters(messages.nodes_of(message.get("voters")))
            except DiskFull as full:
                self._log.suspend_writes(full, self._clock())
                return
        decision = check_append(
            self._log.journal,
            prev_index=message["prev_index"],
            prev_term=message["prev_term"],
            entries=entries,
            leader_commit=message["commit_index"],
            commit_index=self._library.commit_index,
        )
        match decision:
            case Divergence():
                self.fatal_error = Fork(self._name, peer, decision.reason)
            case Mismatch():
                self._acknowledge(peer, message, decision.next_index, success=False)
            case Accept():
                self._apply_append(decision)
                has_all = decision.commit_index >= message["commit_index"]  # a long log arrives in several appends
                if has_all and term_at(self._log.journal, decision.commit_index) == message["term"]:
                    self._log.caught_up()  # this node now has every committed entry, up to one of the current term
                if not message["quiet"]:  # a quiet append only updates the commit index and needs no answer
                    self._acknowledge(peer, message, decision.next_index, success=True)

    def _apply_append(self, accept: Accept) -> None:
        """Apply an accepted append to the log, the commit index and the membership."""
        if accept.truncate_from is not None:
            self._log.truncate(accept.truncate_from)
        for entry in accept.entries:
            self._log.add(entry)
        self._library.commit_index = accept.commit_index
        self._agreement.switch_to_logged_voters()

    def _acknowledge(self, peer: str, message: dict[str, Any], next_index: int, *, success: bool) -> None:
        """Queue the answer to a leader's message. It is sent after the next flush of the log."""
        answer = {
            "type": "next_node_idx",
            "term": self._library.term,
            "echo": message["number"],
            "next_node_idx": next_index,
            "reset": not success,
            "success": success,
            "caught_up": not self._log.must_catch_up,
        }
        self._log.acknowledge(peer, answer)

    def _snapshot_chunk(self, peer: str, message: dict[str, Any]) -> None:
        """Store a chunk, and install the snapshot if it is complete. Otherwise report how many bytes have arrived."""
        if not self._accept_leader(peer, message["term"]):
            return
        index = message["index"]
        if index <= self._library.commit_index:  # never move back to an older snapshot (A5)
            self._acknowledge(peer, message, self._library.commit_index + 1, success=True)
            return
        announced = (index, message["snapshot_term"], message["size"], message["sha256"])
        try:
            receiver = self._snapshots.receiver(*announced)
            receiver.write(message["offset"], message["data"])
            if receiver.offset == message["size"]:
                self._install(receiver.finish(partial(self._refuse_fork, peer)))
                self._acknowledge(peer, message, index + 1, success=True)
                return
        except Fork as fork:
            self.fatal_error = fork
            return
        except DiskFull as full:
            self._log.suspend_writes(full, self._clock())
            return
        except ValueError as error:
            LOG.warning("snapshot_refused node=%s peer=%s: %s; requesting it again", self._name, peer, error)
            receiver = self._snapshots.receiver(*announced)
        answer = {
            "type": "snapshot_ack",
            "term": self._library.term,
            "echo": message["number"],
            "index": index,
            "offset": receiver.offset,
        }
        self._log.acknowledge(peer, answer)

    def _refuse_fork(self, peer: str, head: SnapshotHead) -> None:
        index = self._library.commit_index
        term = term_at(self._log.journal, index)
        if term is not None and lacks_entry(head, index, term):
            raise Fork(self._name, peer, f"its snapshot lacks entry {index} of term {term}")

    def _install(self, snapshot: Snapshot) -> None:
        """Install a snapshot that is verified and on disk. Keep the log if it has the snapshot's last entry (B2)."""
        _, index, term = snapshot.head.last
        was_empty = self._log.is_empty()
        self._log.learn_snapshot(snapshot.head)
        if term_at(self._log.journal, index) != term:
            self._log.reset_to_snapshot(snapshot.head)
        self._machine.install(snapshot)
        self._library.restored(index)
        self._agreement.switch_to_logged_voters(was_empty=was_empty)

    # -- from a follower

    def _acknowledged(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a follower's answer to an append or a snapshot chunk, if this node still leads in that term."""
        if self._adopt_if_newer(message) or message["term"] < self._library.term or not self._library.is_leader():
            return
        try:
            self._replication.answered(library_node(peer), message, self._clock())
        except ValueError as error:
            LOG.error("answer_refused node=%s peer=%s: %s", self._name, peer, error)
            return
        self._library.responded(peer)
