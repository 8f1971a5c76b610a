"""Mutants of replication, elections and membership. Each function disables one fix; see `registry.py`."""

from __future__ import annotations

from typing import Any

from quorate.consensus.raft import campaigns, membership
from quorate.consensus.raft import message_handlers as handlers
from quorate.consensus.raft import raft_node as binding
from quorate.consensus.raft.append_check import Accept, Mismatch, check_append
from quorate.consensus.raft.campaigns import Campaigns
from quorate.consensus.raft.message_handlers import MessageHandlers
from quorate.consensus.raft.raft_node import RaftNode
from quorate.consensus.raft.replication import MessageNumbers


def snapshot_message_commits_own_log() -> None:
    original = MessageHandlers._snapshot_chunk

    def jump(self: Any, peer: str, message: dict[str, Any]) -> None:
        if message["term"] >= self._library.term:
            self._library.commit_index = max(self._library.commit_index, self._log.end().index)
        original(self, peer, message)

    MessageHandlers._snapshot_chunk = jump  # type: ignore[method-assign]


def cut_without_conflict() -> None:
    def check(log: Any, **request: Any) -> Any:
        result = check_append(log, **request)
        if isinstance(result, Accept) and request["prev_index"] >= log[0][1] and request["prev_index"] < log[-1][1]:
            return Accept(
                truncate_from=request["prev_index"] + 1,
                entries=request["entries"],
                next_index=request["prev_index"] + len(request["entries"]) + 1,
                commit_index=min(result.commit_index, request["prev_index"] + len(request["entries"])),
            )
        return result

    handlers.check_append = check  # type: ignore[assignment]


def acks_of_any_term() -> None:
    original = MessageHandlers._acknowledged

    def credulous(self: Any, peer: str, message: dict[str, Any]) -> None:
        if message["term"] < self._library.term:
            message = {**message, "term": self._library.term}
        original(self, peer, message)

    MessageHandlers._acknowledged = credulous  # type: ignore[method-assign]
    MessageNumbers.is_current = lambda self, peer, echo: True  # type: ignore[method-assign]


def old_snapshots_are_installed() -> None:
    original = MessageHandlers._snapshot_chunk

    def install(self: Any, peer: str, message: dict[str, Any]) -> None:
        commit = self._library.commit_index
        if (
            message["index"] <= commit
            and message["term"] == self._library.term
            and message["size"] == len(message["data"])
        ):
            try:
                receiver = self._snapshots.receiver(
                    message["index"], message["snapshot_term"], message["size"], message["sha256"]
                )
                receiver.write(0, message["data"])
                self._install(receiver.finish())
            except ValueError:
                return
        else:
            original(self, peer, message)

    MessageHandlers._snapshot_chunk = install  # type: ignore[method-assign]


def changes_overlap() -> None:
    refusal = membership.refusal

    def hasty(change: Any, **known: Any) -> Any:
        return refusal(change, **{**known, "change_in_log": False, "own_term_applied": True, "proposer_lags": False})

    membership.refusal = hasty  # type: ignore[assignment]


def changes_of_lagging_proposers() -> None:
    refusal = membership.refusal
    membership.refusal = lambda change, **known: refusal(change, **{**known, "proposer_lags": False})


def changes_ignore_absent_voters() -> None:
    membership.quorum_refusal = lambda voters, ready: None


def group_counts_when_applied() -> None:
    """At startup, take the membership from the snapshot and ignore later changes in the log."""
    read = binding.load_membership_history
    binding.load_membership_history = lambda journal, founders, start: read([], founders, start)  # type: ignore[assignment,arg-type]


def one_entry_back_a_round() -> None:
    def check(log: Any, **request: Any) -> Any:
        result = check_append(log, **request)
        if isinstance(result, Mismatch) and request["prev_index"] <= log[-1][1]:
            return Mismatch(next_index=max(request["prev_index"], request["commit_index"] + 1))
        return result

    def always(self: Any, peer: str, echo: int) -> bool:
        self._in_flight.pop(peer, None)
        return True

    handlers.check_append = check  # type: ignore[assignment]
    MessageNumbers.may_go_back = always  # type: ignore[method-assign]


def votes_not_voters() -> None:
    count = Campaigns.count_vote

    def count_again(self: Any, peer: str, message: dict[str, Any]) -> None:
        self._voters[1].discard(peer)
        count(self, peer, message)

    Campaigns.count_vote = count_again  # type: ignore[method-assign]


def stale_leaders_are_not_notified() -> None:
    """Behave like pysyncobj: ignore older terms silently, and step down only after 30 s without a quorum."""
    follows = MessageHandlers._accept_leader

    def silent(self: Any, peer: str, term: int) -> bool:
        return term >= self._library.term and follows(self, peer, term)

    def drop_newer_terms(self: Any, peer: str, message: Any) -> None:
        answers = ("newer_term", "next_node_idx", "snapshot_ack", "pre_vote_answer")
        if message.get("type") not in answers or message["term"] <= self._library.term:
            original_handle(self, peer, message)

    original_handle = MessageHandlers.handle
    init = RaftNode.__init__

    def patient(self: Any, *args: Any, **kwargs: Any) -> None:
        init(self, *args, **kwargs)
        self.library.node.conf.leaderFallbackTimeout = 30.0

    MessageHandlers._accept_leader, MessageHandlers.handle = silent, drop_newer_terms  # type: ignore[method-assign]
    RaftNode.__init__ = patient  # type: ignore[method-assign]


def no_pre_vote() -> None:
    def may_campaign(self: Any) -> bool:
        return self._log.disk_full is None and self._name in self._library.members

    Campaigns.may_campaign = may_campaign  # type: ignore[method-assign]


def following_is_no_vote() -> None:
    adopt = Campaigns.adopt
    Campaigns.adopt = lambda self, term, vote=None: adopt(self, term)  # type: ignore[method-assign]


def snapshots_of_forks_are_installed() -> None:
    handlers.lacks_entry = lambda *_: False


def no_terms_are_skipped() -> None:
    campaigns.terms_to_skip = lambda _: 0
