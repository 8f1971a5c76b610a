"""Mutants of the log, the elections and the group: each function switches one repair off in this process (see `registry.py`)."""

from __future__ import annotations

from typing import Any

from quorate.consensus.raft import membership
from quorate.consensus.raft import message_handlers as handlers
from quorate.consensus.raft import raft_node as binding
from quorate.consensus.raft.append_check import Accept, Mismatch, check_append
from quorate.consensus.raft.campaigns import Campaigns
from quorate.consensus.raft.message_handlers import MessageHandlers
from quorate.consensus.raft.raft_node import RaftNode
from quorate.consensus.raft.replication import MessageNumbers


def snapshot_message_commits_own_log() -> None:
    hear = MessageHandlers._snapshot_chunk

    def jump(self: Any, peer: str, message: dict[str, Any]) -> None:
        if message["term"] >= self._library.term:
            self._library.commit_index = max(self._library.commit_index, self._log.end().index)
        hear(self, peer, message)

    MessageHandlers._snapshot_chunk = jump  # type: ignore[method-assign]


def cut_without_conflict() -> None:
    def check(log: Any, **asked: Any) -> Any:
        verdict = check_append(log, **asked)
        if isinstance(verdict, Accept) and asked["prev_index"] >= log[0][1] and asked["prev_index"] < log[-1][1]:
            return Accept(
                cut_from=asked["prev_index"] + 1,
                entries=asked["entries"],
                next_index=asked["prev_index"] + len(asked["entries"]) + 1,
                commit_index=min(verdict.commit_index, asked["prev_index"] + len(asked["entries"])),
            )
        return verdict

    handlers.check_append = check  # type: ignore[assignment]


def acks_of_any_term() -> None:
    hear = MessageHandlers._acknowledged

    def credulous(self: Any, peer: str, message: dict[str, Any]) -> None:
        if message["term"] < self._library.term:
            message = {**message, "term": self._library.term}
        hear(self, peer, message)

    MessageHandlers._acknowledged = credulous  # type: ignore[method-assign]
    MessageNumbers.is_current = lambda self, peer, echo: True  # type: ignore[method-assign]


def old_snapshots_are_installed() -> None:
    hear = MessageHandlers._snapshot_chunk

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
            hear(self, peer, message)

    MessageHandlers._snapshot_chunk = install  # type: ignore[method-assign]


def changes_overlap() -> None:
    refusal = membership.refusal

    def hasty(change: Any, **known: Any) -> Any:
        return refusal(change, **{**known, "change_in_log": False, "own_term_applied": True, "proposer_lags": False})

    membership.refusal = hasty  # type: ignore[assignment]


def changes_of_lagging_proposers() -> None:
    refusal = membership.refusal
    membership.refusal = lambda change, **known: refusal(change, **{**known, "proposer_lags": False})


def group_counts_when_applied() -> None:
    """At a start the group is that of the snapshot, not that of the log's last record."""
    read = binding.group_log
    binding.group_log = lambda journal, founders, start: read([], founders, start)  # type: ignore[assignment,arg-type]


def one_entry_back_a_round() -> None:
    def check(log: Any, **asked: Any) -> Any:
        verdict = check_append(log, **asked)
        if isinstance(verdict, Mismatch) and asked["prev_index"] <= log[-1][1]:
            return Mismatch(next_index=max(asked["prev_index"], asked["commit_index"] + 1))
        return verdict

    def always(self: Any, peer: str, echo: int) -> bool:
        self._on_their_way.pop(peer, None)
        return True

    handlers.check_append = check  # type: ignore[assignment]
    MessageNumbers.may_go_back = always  # type: ignore[method-assign]


def votes_not_voters() -> None:
    count = Campaigns.count_vote

    def count_again(self: Any, peer: str, message: dict[str, Any]) -> None:
        self._voters[1].discard(peer)
        count(self, peer, message)

    Campaigns.count_vote = count_again  # type: ignore[method-assign]


def stale_leaders_are_not_told() -> None:
    """As the library: an older term is ignored in silence, and a leader lets go after 30 s without a majority."""
    hears = MessageHandlers._follows

    def silent(self: Any, peer: str, term: int) -> bool:
        return term >= self._library.term and hears(self, peer, term)

    def hear(self: Any, peer: str, message: Any) -> None:
        answers = ("newer_term", "next_node_idx", "snapshot_ack", "pre_vote_answer")
        if message.get("type") not in answers or message["term"] <= self._library.term:
            heard(self, peer, message)

    heard = MessageHandlers.handle
    init = RaftNode.__init__

    def patient(self: Any, *args: Any, **named: Any) -> None:
        init(self, *args, **named)
        self.library.node.conf.leaderFallbackTimeout = 30.0

    MessageHandlers._follows, MessageHandlers.handle = silent, hear  # type: ignore[method-assign]
    RaftNode.__init__ = patient  # type: ignore[method-assign]


def no_pre_vote() -> None:
    def may_begin(self: Any) -> bool:
        return self._log.disk_full is None and self._name in self._library.members

    Campaigns.may_begin = may_begin  # type: ignore[method-assign]


def following_is_no_vote() -> None:
    adopt = Campaigns.adopt
    Campaigns.adopt = lambda self, term, vote=None: adopt(self, term)  # type: ignore[method-assign]
