"""How a node comes to lead, and which candidates it helps (shell around elections.py): it asks before it raises its term.

A node without room on its disk, or outside of the group, does not campaign and does not vote.
"""

from __future__ import annotations

import logging
from typing import Any

from quorate.consensus.raft.durable_log import DurableLog
from quorate.consensus.raft.elections import LogEnd, PreVote, would_vote
from quorate.consensus.raft.environment import Environment
from quorate.consensus.raft.library import Library

LOG = logging.getLogger("quorate.consensus")
MISSING_TOLD_EVERY_S = 10.0


class Campaigns:
    def __init__(self, environment: Environment, library: Library, log: DurableLog) -> None:
        self._environment, self._library, self._log = environment, library, log
        self._name, self._links, self._clock = environment.node, environment.links, environment.clock
        self.unanimous = False  # every member said yes to the campaign that runs
        self.must_begin = False  # the leader hands over to this node
        self._pre_vote = PreVote(self._name)
        self._voters: tuple[int, set[str]] = (0, set())  # in which term they voted for this node
        self._leader_heard_at = float("-inf")
        self._tell_at = self._clock() + MISSING_TOLD_EVERY_S / 5  # a start takes a moment

    def may_begin(self) -> bool:
        """The election timeout has passed. True when this node may raise its term now; else it asks the others first."""
        now, group = self._clock(), self._library.members
        if self._log.disk_full is not None or self._name not in group:
            return False
        if self.must_begin:
            self.must_begin = self.unanimous = False
            return True
        if now >= self._pre_vote.ends_at:
            self._ask(group, now)
        if not self._pre_vote.won(group, now):
            return False
        self.unanimous = self._pre_vote.unanimous(group)
        if self._log.must_catch_up and not self.unanimous:
            return False  # its own vote is one of those that count only if all do
        self._pre_vote.end()
        return True

    def _ask(self, group: tuple[str, ...], now: float) -> None:
        self._tell_which_are_missing(now)
        lasts_s = self._environment.election_timeout_s() / 2
        round_ = self._pre_vote.ask(now=now, lasts_s=lasts_s, only_if_all=self._log.must_catch_up)
        end = self._log.end()
        self._library.follow(None)
        question = {
            "type": "pre_vote",
            "term": self._library.term + 1,
            "round": round_,
            "last_log_index": end.index,
            "last_log_term": end.term,
        }
        for peer in group:
            if peer != self._name:
                self._links.send(peer, question)

    def _tell_which_are_missing(self, now: float) -> None:
        missing = self._pre_vote.missing(self._library.members)
        if self._log.must_catch_up and missing and now >= self._tell_at:
            LOG.info(
                "waits_for_members node=%s missing=%s: a node with a new data directory elects a leader only when "
                "all members are connected",
                self._name,
                ",".join(missing),
            )
            self._tell_at = now + MISSING_TOLD_EVERY_S

    # -- what other nodes ask and answer

    def answer_pre_vote(self, peer: str, message: dict[str, Any]) -> None:
        is_leader = self._library.is_leader()
        granted = self._log.disk_full is None and would_vote(
            candidate_term=message["term"],
            candidate_end=LogEnd(message["last_log_term"], message["last_log_index"]),
            own_term=self._library.term,
            own_end=self._log.end(),
            leader_heard_ago_s=0.0 if is_leader else self._clock() - self._leader_heard_at,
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

    def count_pre_vote(self, peer: str, message: dict[str, Any]) -> None:
        granted, only_if_all = message["granted"], message["only_if_all"]
        self._pre_vote.answered(peer, message["round"], granted=granted, only_if_all=only_if_all)

    def answer_vote_request(self, peer: str, message: dict[str, Any]) -> None:
        if message["term"] < self._library.term:
            self._links.send(peer, {"type": "newer_term", "term": self._library.term})
        elif self._log.disk_full is None and (not self._log.must_catch_up or message["unanimous"]):
            self._library.vote_message(peer, message)

    def count_vote(self, peer: str, message: dict[str, Any]) -> None:
        """Once for each member and term (A8)."""
        term = self._library.term
        if self._voters[0] != term:
            self._voters = (term, set())
        if message["term"] == term and peer in self._library.members and peer not in self._voters[1]:
            self._voters[1].add(peer)
            self._library.vote_message(peer, message)

    # -- the leader

    def adopt(self, term: int, vote: str | None = None) -> None:
        """Follows in `term`, without a leader yet."""
        self.must_begin = self.must_begin and term == self._library.term
        self._library.adopt(term, vote)

    def leader_spoke(self, peer: str) -> None:
        self._leader_heard_at = self._clock()
        self._pre_vote.end()
        self._library.follow(peer)

    def leader_was_lost(self) -> None:
        """The link to it ended: its process did, or the network says so. This node does not wait for its silence."""
        self._leader_heard_at = float("-inf")
        self._library.campaign_by(
            self._clock() + self._environment.rng.uniform(0.0, self._environment.config.election_min_s / 2)
        )
