"""Decides when a non-voting node replaces a lost voter, and validates manual promotions.

The voters are the `members` of the Raft group. Their number should be odd, and is at most seven.

Each permanently lost voter reduces the number of further failures that the cluster tolerates. If operators allow it,
the leader first adds a connected node and then removes the absent one. The group is therefore never smaller than
before, and always has the quorum that each change needs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

VOTERS_MAX = 7  # every Raft write waits for a quorum of them, so more voters make writes slower


class Change(NamedTuple):
    """One voter to add or to remove."""

    add: str = ""
    remove: str = ""


class VoterReplacement:
    """Replaces voters that have been absent for `after_s`.

    An odd-sized group adds a voter and an even-sized group removes one, so a new leader continues a replacement that
    the previous leader started.
    """

    def __init__(self, after_s: float) -> None:
        self._after_s = after_s
        self._away_since: Mapping[str, float] = {}  # by voter, since when it has been disconnected

    def next(
        self, members: Collection[str], away: Collection[str], others: Collection[str], now: float
    ) -> Change | None:
        """Return the next change, if any. `away` are the disconnected voters, and `others` the non-voting nodes."""
        self._away_since = {one: self._away_since.get(one, now) for one in sorted(away)}
        lost = [one for one, since in self._away_since.items() if now - since >= self._after_s]
        if not lost or 2 * len(away) >= len(members):  # the connected voters must form a quorum
            return None
        if len(members) % 2 == 0:
            return Change(remove=lost[0])
        return Change(add=min(others)) if others else None


def promotion_refusal(members: Collection[str], chosen: Collection[str], instead_of: str) -> str:
    """Return why `chosen` cannot become voters, or "" if they can. `instead_of` is the voter to replace, or ""."""
    after = {*members, *chosen} - {instead_of}
    # If the chosen nodes already vote, this repeats a replacement that has succeeded, which is not an error.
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
