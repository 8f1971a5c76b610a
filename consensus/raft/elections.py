"""The rules for pre-votes, including those for nodes that may have lost data.

A node whose leader is silent first asks whether it would be elected (a pre-vote), so a node that is merely cut off does
not increment the term (A10). Other nodes decline while they have a leader, or if their log is newer. Only members
count, and each counts once even if its answer is duplicated (A8).

A node may have lost acknowledged entries if its directory is new, or if it lost power with `--sync interval`. Until it
has caught up with a leader, it votes only for a candidate that *every* member would elect, because that candidate's log
is at least as complete as any other. A group's first election therefore needs all founders, and a node whose disk was
lost can simply restart with an empty one.

IDs such as A10 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True, order=True)
class LogEnd:
    """The last entry of a log, ordered as in Raft: by term, then by index."""

    term: int
    index: int


def is_majority(count: int, group: Collection[str]) -> bool:
    return 2 * count > len(group)


def would_vote(
    *,
    candidate_term: int,
    candidate_end: LogEnd,
    own_term: int,
    own_end: LogEnd,
    leader_silent_for_s: float,
    election_timeout_min_s: float,
) -> bool:
    """Return the answer to a pre-vote, which is not binding. On a leader, `leader_silent_for_s` is 0."""
    if leader_silent_for_s < election_timeout_min_s:
        return False
    return candidate_term > own_term and candidate_end >= own_end


@dataclass(slots=True)
class PreVote:
    """One node's pre-vote rounds. A round is won when a quorum, including this node, has granted that same round."""

    node: str
    round: int = 0
    ends_at: float = float("-inf")
    granted_by: set[str] = field(default_factory=set)
    granted_if_unanimous: set[str] = field(default_factory=set)  # members whose vote counts only if all members agree

    def ask(self, *, now: float, lasts_s: float, only_if_all: bool) -> int:
        """Start a new round with this node's own vote, and return its number.

        `only_if_all` means that the vote counts only if all members agree.
        """
        self.end()
        self.ends_at = now + lasts_s
        self.answered(self.node, self.round, granted=True, only_if_all=only_if_all)
        return self.round

    def answered(self, peer: str, round_: int, *, granted: bool, only_if_all: bool) -> None:
        """Count a member's answer, if it grants the current round."""
        if round_ == self.round and granted:
            (self.granted_if_unanimous if only_if_all else self.granted_by).add(peer)

    def won(self, group: Collection[str], now: float) -> bool:
        votes = self.granted_by & set(group)
        return now < self.ends_at and (is_majority(len(votes), group) or self.unanimous(group))

    def unanimous(self, group: Collection[str]) -> bool:
        return self.granted_by | self.granted_if_unanimous >= set(group)

    def missing(self, group: Collection[str]) -> list[str]:
        """Return the members that have not granted the last round."""
        return sorted(set(group) - self.granted_by - self.granted_if_unanimous)

    def end(self) -> None:
        """End the round, because it was won or a leader appeared. Late answers are ignored."""
        self.round += 1
        self.ends_at = float("-inf")
        self.granted_by, self.granted_if_unanimous = set(), set()
