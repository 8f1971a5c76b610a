"""Tracks which nodes are members of the Raft group, and validates changes to that membership.

A change is an entry in the Raft log that lists all members before and after it. The last change in the log applies,
whether or not it is committed. If the log is truncated and loses a change, the previous membership applies again. A
change that adds and removes no node only writes the members to the log, for the nodes that have stored other founders.

Three rules make changes safe, and `refusal` enforces them:

1. Changes happen one at a time. A leader appends a change only after it has applied the previous change and an entry of
   its own term (A7). Raft's proof for single-node changes needs this for quorums to overlap.
2. A delayed proposal must not undo a later change. Suppose that a proposal to add a node is delayed, and that the node
   is meanwhile added and removed again. The members are then the same as before, so comparing them cannot show that the
   proposal is stale. The leader therefore accepts a change only if the proposing node had applied the previous one. In
   turn, a node abandons its own proposal when it applies another change (see `group_commit.py`).
3. A quorum of the resulting members must be responsive (A7e). A change applies as soon as it is in the log, so without
   that quorum the group could neither commit the change nor undo it.

IDs such as A7 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from quorate.consensus.ledger.commands import Opcode, decode_entry

MEMBERSHIP = b"\x02"  # the first byte of a log entry that changes the membership
# A node is added only when it lacks at most this many entries, so that it delays commits by milliseconds at most.
CATCH_UP_ENTRIES_MAX = 1_000


@dataclass(frozen=True, slots=True)
class MembershipRecord:
    """The membership that takes effect with the log entry at `index`."""

    index: int
    members: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class MembershipChange:
    """A decoded membership command.

    Attributes:
        proposer: A random number that identifies the proposing process.
        seq: The proposal's sequence number. Together with `proposer`, it identifies a proposal that is sent again.
        before: The members that the proposer expects the group to have.
        after: The members after the change.
    """

    proposer: int
    seq: int
    before: tuple[str, ...]
    after: tuple[str, ...]


def decode_membership_change(command: bytes) -> MembershipChange | None:
    """Decode a membership command. Return `None` if it is malformed or another kind of command."""
    if command[:1] != MEMBERSHIP:
        return None
    try:
        entry = decode_entry(command[1:])
    except ValueError:
        return None
    match entry.commands:
        case [[Opcode.GROUP, list(before), list(after)]]:
            return MembershipChange(proposer=entry.proposer, seq=entry.seq, before=tuple(before), after=tuple(after))
        case _:
            return None


def refusal(
    change: MembershipChange,
    *,
    group: tuple[str, ...],
    change_in_log: bool,
    own_term_applied: bool,
    known: bool,
    proposer_lags: bool,
    leader: str,
    missing_entries: dict[str, int | None],
    responsive: Collection[str],
) -> str | None:
    """Return why the leader must not append `change` now, or `None` if it may.

    Args:
        change: The proposed change.
        group: The current members.
        change_in_log: Whether the log has an earlier change that has not been applied yet.
        own_term_applied: Whether the leader has applied an entry of its own term.
        known: Whether a proposal with the same `proposer` and `seq` has already been applied.
        proposer_lags: Whether the proposing node had not applied the previous change.
        leader: The leader's address.
        missing_entries: How many log entries each connected non-member lacks, or `None` where that is unknown.
        responsive: The leader, and the nodes that have caught up and have answered it recently.
    """
    added, removed = set(change.after) - set(change.before), set(change.before) - set(change.after)
    if known:
        return "this change has already been made"
    if change_in_log or not own_term_applied:
        return "an earlier change, or this leader's first entry, has not been applied yet"
    if proposer_lags:
        return "the proposing node had not applied the previous change"
    if tuple(sorted(group)) != tuple(sorted(change.before)):
        return f"the members are now {', '.join(group)}"
    if len(added) + len(removed) > 1 or not change.after:
        return "only one node at a time can be added or removed"
    if (added or removed) and (why := quorum_refusal(change.after, responsive)):
        return why
    if leader in removed:
        return "the leader must transfer leadership before it is removed"
    for node in added:
        missing = missing_entries.get(node)
        if missing is None or missing > CATCH_UP_ENTRIES_MAX:
            return f"{node} is not connected or has not caught up"
    return None


def quorum_refusal(voters: Collection[str], ready: Collection[str]) -> str | None:
    """Return the message for an operator if too few of `voters` are `ready` to form a quorum, or else `None`."""
    absent, quorum = sorted({*voters} - {*ready}), len(voters) // 2 + 1
    if len(voters) - len(absent) >= quorum:
        return None
    return (
        f"this change would cost the quorum, which needs {quorum} of the resulting voters "
        f"({', '.join(sorted(voters))}). Unreachable or still catching up: {', '.join(absent)}. Start those voters and "
        "try again when they have caught up, or remove them first"
    )


class MembershipHistory:
    """The memberships in the log, oldest first. The first record is the membership at the start of the log."""

    def __init__(self, base: tuple[str, ...], index: int = 0) -> None:
        self._records = [MembershipRecord(index, base)]

    @property
    def current(self) -> tuple[str, ...]:
        return self._records[-1].members

    @property
    def changed_at(self) -> int:
        """The index of the newest record, or 0 if there has never been one."""
        return self._records[-1].index

    @property
    def has_change(self) -> bool:
        """Whether the log has a change that no snapshot covers."""
        return len(self._records) > 1

    def at(self, index: int) -> tuple[str, ...]:
        """Return the members as of the entry at `index`."""
        for record in reversed(self._records):
            if record.index <= index:
                return record.members
        return self._records[0].members

    def append(self, index: int, members: tuple[str, ...]) -> None:
        self._records.append(MembershipRecord(index, tuple(sorted(members))))

    def truncate(self, index: int) -> None:
        """Drop the records from `index` on, after the log was truncated."""
        while len(self._records) > 1 and self._records[-1].index >= index:
            self._records.pop()

    def compact(self, index: int) -> None:
        """Keep only the last of the records up to `index`, which a snapshot now covers."""
        while len(self._records) > 1 and self._records[1].index <= index:
            del self._records[0]
