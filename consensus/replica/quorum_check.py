"""Holds a membership change back until a quorum of the resulting voters is ready, and otherwise refuses it.

The leader drops such a change anyway (`membership.py`), but then its outcome is unknown, because a delayed copy of the
proposal could still be accepted. A change that was never proposed can be refused for certain, with the reason.

A node is *ready* if the leader's *progress* report shows that it has every entry that the proposer had applied at the
call. `KeyService` passes a barrier first, so a node that went silent before the call is never ready.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from quorate.consensus.errors import NoQuorum, Refused
from quorate.consensus.raft.membership import quorum_refusal
from quorate.consensus.replica.group_commit import Call, GroupCommit

REMOVAL_WAIT_S = 5.0  # lets a voter that has just restarted reconnect; at most half of the call's timeout
ANSWER_S = 0.25  # an addition is refused this long before its deadline, so that the reason reaches a remote caller


@dataclass(slots=True, kw_only=True)
class _HeldChange:
    call: Call
    after: frozenset[str]
    added: frozenset[str]
    applied: int
    refuse_at: float
    error: Refused | None = None  # from the latest report


class QuorumCheck:
    """The membership changes of one process that have not been passed to `calls` yet."""

    def __init__(self, calls: GroupCommit) -> None:
        self._calls = calls
        self._held: list[_HeldChange] = []

    def __len__(self) -> int:
        return len(self._held)

    def hold(self, call: Call, applied: int, now: float) -> None:
        """Hold a change. `applied` is this node's applied index."""
        _, before, after = call.command(0)
        added, half_s = frozenset(after) - frozenset(before), (call.deadline - now) / 2
        # A new node first copies the ledger, which may take most of the timeout.
        refuse_at = call.deadline - min(ANSWER_S, half_s) if added else now + min(REMOVAL_WAIT_S, half_s)
        self._held.append(
            _HeldChange(call=call, after=frozenset(after), added=added, applied=applied, refuse_at=refuse_at)
        )

    def candidates(self) -> list[str]:
        """Return the nodes that the held changes would add."""
        return sorted({node for held in self._held for node in held.added})

    def on_progress(self, progress: Mapping[str, int]) -> None:
        """Pass on the changes that this report allows. `progress` is the last log index of each responsive node."""
        for held in list(self._held):
            ready = {node for node, index in progress.items() if index >= held.applied}
            if absent := held.added - ready:
                held.error = NoQuorum(
                    f"{min(absent)} cannot be added, because it is not connected to the leader or is still catching "
                    "up: check its address, start it with --join, and try again"
                )
            elif why := quorum_refusal(held.after, ready):
                held.error = Refused(why)
            else:
                self._held.remove(held)
                self._calls.add(held.call)

    def expire(self, now: float) -> None:
        """Refuse the changes that have waited long enough."""
        for held in self._held:
            if now >= (held.refuse_at if held.error else held.call.deadline):
                held.call.fail(held.error or NoQuorum("no leader confirmed the change in time: try again"))
        self._held = [held for held in self._held if not held.call.ended]

    def release_all(self) -> None:
        """Pass on all changes unchecked. The caller must end them before anything is proposed."""
        while self._held:
            self._calls.add(self._held.pop().call)
