"""The checker of the invariant that all nodes agree on the group's identity and on who votes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from quorate.consensus.raft.membership import decode_membership_change
from quorate.consensus.storage.founding import Founding
from tests.simulation.checkers.raft import Change, Violation

if TYPE_CHECKING:
    from tests.simulation.machines.node import SimNode


class AgreedVoters:
    """I19: a node with entries counts only voters that the founders or a change have named, and has the one identity.

    `excused` has the nodes to which a scenario has given the wrong founders that version 0.5 could store. They may
    count other voters until they are repaired, but must not become the leader.
    """

    name = "I19"

    def __init__(self, founders: tuple[str, ...]) -> None:
        self.excused: set[str] = set()
        self._groups = {founders}
        self._founding: Founding | None = None

    def stepped(self, change: Change) -> None:
        name, raft = change.node.name, change.node.replica.raft
        for command, _, _ in change.added:
            if (found := decode_membership_change(command)) is not None:
                self._groups.add(found.after)
        is_excused = raft.log.is_empty() or (name in self.excused and not change.became_leader)
        if raft.library.members not in self._groups and not is_excused:
            raise Violation(self.name, f"{name} counts the voters {raft.library.members}, which never were the group")
        self._founding = self._founding or raft.log.founding
        if raft.log.founding not in (None, self._founding):
            raise Violation(self.name, f"{name} belongs to {raft.log.founding}, the others to {self._founding}")

    def healed(self, nodes: Iterable[SimNode]) -> None:
        """Check that the nodes whose logs end at the same entry have the same voters."""
        seen: dict[object, tuple[str, ...]] = {}
        for node in nodes:
            raft = node.replica.raft
            voters = raft.library.members
            if (
                raft.library.leader()
                and not raft.log.must_catch_up
                and seen.setdefault(raft.log.end(), voters) != voters
            ):
                raise Violation(self.name, f"{node.name} counts {voters} after healing, others {seen[raft.log.end()]}")
