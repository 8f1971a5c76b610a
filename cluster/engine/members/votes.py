"""Who votes: an odd number of nodes, seven at most. One that stays away gives its vote to a node that works without one (pure).

With every member that is lost for good fewer may be lost after it. So, where operators allow it, the leader first adds a node that is there
and then removes the one that is away: the group is never smaller than it was, and never without the majority that each change needs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

VOTERS_MAX = 7  # a majority of them has to agree on everything


class Change(NamedTuple):
    """One node more, or one less."""

    add: str = ""
    remove: str = ""


class Votes:
    """An odd group gets the new member first, an even one loses the old: so whoever leads next goes on where the last leader ended."""

    def __init__(self, after_s: float) -> None:
        self._after_s = after_s
        self._away_since: Mapping[str, float] = {}

    def next(
        self, members: Collection[str], away: Collection[str], others: Collection[str], now: float
    ) -> Change | None:
        """`away`: members to which the leader has no link. `others`: nodes that work without a vote."""
        self._away_since = {one: self._away_since.get(one, now) for one in sorted(away)}
        lost = [one for one, since in self._away_since.items() if now - since >= self._after_s]
        if not lost or 2 * len(away) >= len(members):  # those who are there are too few to agree
            return None
        if len(members) % 2 == 0:
            return Change(remove=lost[0])
        return Change(add=min(others)) if others else None


def refuse_promotion(members: Collection[str], chosen: Collection[str], instead_of: str) -> str:
    """Why the nodes `chosen` must not get votes, "" if they may. `instead_of`: who loses its vote for it, "" for nobody."""
    after = {*members, *chosen} - {instead_of}
    if instead_of and instead_of not in members and not {*chosen} <= {*members}:
        return f"{instead_of} is not a voter, so it cannot be replaced; the voters are {', '.join(sorted(members))}"
    if instead_of and instead_of in chosen:
        return f"{instead_of} cannot be both promoted and replaced with --instead-of"
    if len(after) > VOTERS_MAX:
        return (
            f"{len(after)} voters are too many: the maximum is {VOTERS_MAX}, because every change needs a quorum. "
            f"Non-voting nodes run tasks just as voters do"
        )
    if len(after) % 2 == 0:
        return (
            f"{len(after)} voters tolerate no more failures than {len(after) - 1}: promote one node more or one fewer, "
            "or replace a lost voter with --instead-of"
        )
    return ""
