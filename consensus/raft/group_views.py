"""Compares what the nodes believe about their group: its identity and its voters.

Each node describes its belief, a `GroupView`, in every ping. The voters in a view have one of three sources:

- A node whose log is still empty only *presumes* them, from its configured peers. It founds a group only with nodes
  that presume the same voters, and otherwise receives the voters from a leader together with its first entries.
- Until the first membership change, the log does not list the voters, and a node relies on its stored *founders*.
  Before format 6, these were the configured peers, unchecked, so the nodes of an upgraded group can disagree.
- Once a membership change is in the *log*, the log determines the voters. Such views differ only while a node lags.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from quorate.consensus.raft.elections import is_majority
from quorate.consensus.raft.messages import nodes_of
from quorate.consensus.storage.founding import Founding, founding_from


class Source(enum.Enum):
    """Where a node's list of voters comes from. The value is sent to the peers."""

    PRESUMED = "presumed"
    FOUNDERS = "founders"
    LOG = "log"


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupView:
    """One node's belief. `voters` is sorted, and is empty on a joining node that has not learned them."""

    founding: Founding | None
    voters: tuple[str, ...]
    source: Source

    def plain(self) -> list[Any]:
        """Return the view as plain data for a ping."""
        return [None if self.founding is None else self.founding.plain(), list(self.voters), self.source.value]


def view_from(plain: Any) -> GroupView | None:
    """Decode the result of `GroupView.plain`. Return `None` for any other value."""
    match plain:
        case [founding, listed, "presumed" | "founders" | "log" as source, *_] if (
            voters := nodes_of(listed)
        ) is not None:
            return GroupView(founding=founding_from(founding), voters=voters, source=Source(source))
        case _:
            return None


def presumed_founders(node: str, peers: Iterable[str], *, joining: bool) -> tuple[str, ...]:
    """Return the voters that a new node presumes. Its configured peers need not include the node itself."""
    return () if joining else tuple(sorted({node, *peers}))


def is_foreign(own: Founding | None, other: Founding | None) -> bool:
    """Return whether two nodes are known to belong to different groups."""
    return own is not None and other is not None and own != other


def prevailing_founders(views: Mapping[str, GroupView]) -> tuple[str, ...] | None:
    """Return the list of founders that a quorum of the listed nodes has stored, or `None` if there is no such list.

    Of several such lists the shortest prevails, because a node that was started later adds itself to the true list.
    """
    stored = {node: view.voters for node, view in views.items() if view.source is Source.FOUNDERS}
    backed = [
        voters
        for voters in set(stored.values())
        if is_majority(sum(stored.get(node) == voters for node in voters), voters)
    ]
    return min(backed, key=lambda voters: (len(voters), voters), default=None)


def disagreement(node: str, own: GroupView, peer: str, other: GroupView) -> str:
    """Return a message for operators if the two views contradict each other, and otherwise an empty string."""
    if is_foreign(own.founding, other.founding):
        return (
            f"{peer} belongs to cluster {other.founding}, but {node} to cluster {own.founding}, so they ignore each "
            "other: correct --peers, or restart the node that is in the wrong cluster with an empty data directory"
        )
    if own.source is not other.source or own.voters == other.voters or not (own.voters and other.voters):
        return ""
    lists = f"{node} has the voters {', '.join(own.voters)}, but {peer} has {', '.join(other.voters)}"
    if own.source is Source.FOUNDERS:
        return f"{lists}: if this persists, restart the node that is wrong with an empty data directory"
    if own.source is Source.PRESUMED and peer in own.voters:
        return f"{lists}: a new cluster starts only when all of its founders have the same --peers"
    return ""
