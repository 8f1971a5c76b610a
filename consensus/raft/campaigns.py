"""Runs a node's side of Raft elections: holds pre-votes and answers vote requests.

The election itself is run by pysyncobj, a Raft library that `Library` wraps. This module decides whether the node may
campaign, and which requests and votes the library gets to see. The rules for pre-votes are in `elections.py`.

Before a node increments its term, it holds a *pre-vote*: it asks the members whether they would elect it. A node that
is merely cut off thus cannot disturb the others. A node neither campaigns nor votes while its disk is full, and it does
not campaign unless it is a member. Nodes with empty logs found a group only if they all presume the same voters (G2).

A node may have lost log entries that it acknowledged, for example if its disk was replaced. Its vote could then elect a
leader that lacks committed entries. Until it has caught up, its log has the flag `must_catch_up`, and it votes only for
a candidate whose pre-vote *every* member granted. Two message fields implement this rule:

- `only_if_all`, in an answer to a pre-vote: "count my answer only if all members grant this pre-vote".
- `unanimous`, in a vote request: "all members granted my pre-vote". `Library` copies it from `Campaigns.unanimous`.

IDs such as A8 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

import logging
from typing import Any

from quorate.consensus.raft.agreement import Agreement
from quorate.consensus.raft.durable_log import DurableLog
from quorate.consensus.raft.elections import LogEnd, PreVote, would_vote
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.library import Library
from quorate.consensus.raft.messages import nodes_of
from quorate.consensus.raft.term_history import terms_to_skip
from quorate.log_throttle import LogThrottle

LOG = logging.getLogger("quorate.consensus")
REPORT_MISSING_EVERY_S = 10.0  # how often to report the members whose pre-vote this node still needs


class Campaigns:
    """One node's election state, for use by the Raft thread. `log` is the node's Raft log."""

    def __init__(self, environment: Environment, library: Library, log: DurableLog, agreement: Agreement) -> None:
        self._agreement = agreement
        self._environment = environment
        self._library = library
        self._log = log
        self._name = environment.node
        self._links = environment.links
        self._clock = environment.clock
        self.unanimous = False  # whether every member granted the pre-vote for the current campaign
        self.must_campaign = False  # whether the leader is transferring leadership to this node
        self._pre_vote = PreVote(self._name)
        self._voters: tuple[int, set[str]] = (0, set())  # a term, and the members that voted for this node in it
        self._leader_seen_at = float("-inf")
        self._may_be_old_copy = not log.is_empty()  # until it hears a leader or skips terms; see `term_history.py`
        self.leader_commit_index = 0  # the highest that a leader has sent to this process
        self._report_from = self._clock() + REPORT_MISSING_EVERY_S / 5  # allow the peers a moment to start
        self._log_throttle = LogThrottle(REPORT_MISSING_EVERY_S)

    def may_campaign(self) -> bool:
        """Return whether this node may increment its term after an election timeout. Start a pre-vote if one is due."""
        now, members = self._clock(), self._library.members
        if self._log.disk_full is not None or not self._may_lead():
            self._library.follow(None)  # the leader is silent, even though this node cannot replace it
            return False
        if self.must_campaign:
            self.must_campaign = self.unanimous = False
            return True
        if now >= self._pre_vote.ends_at:
            self._start_pre_vote(members, now)
        if not self._pre_vote.won(members, now):
            return False
        self.unanimous = self._pre_vote.unanimous(members)
        if self._log.must_catch_up and not self.unanimous:
            return False  # this node may have lost data, so its own vote counts only if all members agree
        self._pre_vote.end()
        if self._may_be_old_copy:
            self.adopt(self._library.term + terms_to_skip(self._environment.rng))
            self._may_be_old_copy = False
        return True

    def _may_lead(self) -> bool:
        """Return whether this node is a voter, and has no evidence that its list of voters is wrong."""
        members, log = self._library.members, self._log
        if self._name not in members or self._agreement.is_overruled():
            return False
        if log.is_empty() and log.founding is not None:  # the group exists, so this node must not found it again
            return False
        # A node that copies the log may pass a time when it was the only voter, and no other node would stop it.
        return len(members) > 1 or log.end().index >= self.leader_commit_index

    def _start_pre_vote(self, members: tuple[str, ...], now: float) -> None:
        self._report_missing_members(now)
        lasts_s = self._environment.election_timeout_s() / 2
        round_ = self._pre_vote.ask(now=now, lasts_s=lasts_s, only_if_all=self._log.must_catch_up)
        end = self._log.end()
        self._library.follow(None)  # become a follower with no known leader
        request = {
            "type": "pre_vote",
            "term": self._library.term + 1,
            "round": round_,
            "last_log_index": end.index,
            "last_log_term": end.term,
        }
        if self._log.is_empty():
            request["founders"] = list(members)
        for peer in members:
            if peer != self._name:
                self._links.send(peer, request)

    def _report_missing_members(self, now: float) -> None:
        missing = self._pre_vote.missing(self._library.members)
        if self._log.must_catch_up and missing and now >= self._report_from and self._log_throttle.should_log(now):
            LOG.info(
                "waits_for_members node=%s missing=%s: a node with a new data directory elects a leader only when "
                "all members are connected",
                self._name,
                ",".join(missing),
            )

    # -- requests and answers from other nodes

    def answer_pre_vote(self, peer: str, message: dict[str, Any]) -> None:
        is_leader = self._library.is_leader()
        may_vote = self._log.disk_full is None and self._accepts_founders(nodes_of(message.get("founders")))
        granted = may_vote and would_vote(
            candidate_term=message["term"],
            candidate_end=LogEnd(message["last_log_term"], message["last_log_index"]),
            own_term=self._library.term,
            own_end=self._log.end(),
            leader_silent_for_s=0.0 if is_leader else self._clock() - self._leader_seen_at,
            election_timeout_min_s=self._environment.config.election_min_s,
        )
        answer = {
            "type": "pre_vote_answer",
            "term": self._library.term,
            "round": message["round"],
            "granted": granted,
            "only_if_all": self._log.must_catch_up,
        }
        self._links.send(peer, answer)

    def _accepts_founders(self, founders: tuple[str, ...] | None) -> bool:
        """Return whether a candidate may found a group with these voters. `None` means that it founds no group."""
        return founders is None or (self._log.founding is None and self._library.members in ((), founders))

    def count_pre_vote(self, peer: str, message: dict[str, Any]) -> None:
        granted, only_if_all = message["granted"], message["only_if_all"]
        self._pre_vote.answered(peer, message["round"], granted=granted, only_if_all=only_if_all)

    def answer_vote_request(self, peer: str, message: dict[str, Any]) -> None:
        """Reject a request from an old term. Otherwise let the library decide on it, provided this node may vote."""
        if message["term"] < self._library.term:
            self._links.send(peer, {"type": "newer_term", "term": self._library.term})
        elif self._log.disk_full is None and (not self._log.must_catch_up or message["unanimous"]):
            self._library.vote_message(peer, message)

    def count_vote(self, peer: str, message: dict[str, Any]) -> None:
        """Count a vote, at most once per member and term (A8)."""
        term = self._library.term
        counted_term, voters = self._voters
        if counted_term != term:
            voters = set()
            self._voters = (term, voters)
        if message["term"] == term and peer in self._library.members and peer not in voters:
            voters.add(peer)
            self._library.vote_message(peer, message)

    # -- changes of term and leader

    def adopt(self, term: int, vote: str | None = None) -> None:
        """Become a follower in `term`, with no known leader. A change of term cancels a transfer of leadership."""
        self.must_campaign = self.must_campaign and term == self._library.term
        self._library.adopt(term, vote)

    def on_leader_message(self, peer: str) -> None:
        self._leader_seen_at = self._clock()
        self._may_be_old_copy = False
        self._pre_vote.end()
        self._library.follow(peer)

    def on_leader_lost(self) -> None:
        """Start an election soon, without waiting for the timeout, because the connection to the leader has closed."""
        self._leader_seen_at = float("-inf")
        self._library.cap_election_deadline(
            self._clock() + self._environment.rng.uniform(0.0, self._environment.config.election_min_s / 2)
        )
