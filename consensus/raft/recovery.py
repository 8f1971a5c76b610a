"""Reconciles the newest snapshot with the journal, the Raft log on disk, at startup.

A snapshot that is newer than the start of the log never causes entries to be lost (B2). The log is kept if it contains
the snapshot's last entry. If it ends earlier or differs at that index, the node crashed while installing the snapshot,
and the log restarts from the snapshot. A log that starts after the snapshot, or after entry 1 without a snapshot, has
lost a file and is refused.

IDs such as B2 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.raft.append_check import first_index, term_at
from quorate.consensus.raft.membership import MembershipHistory, decode_membership_change
from quorate.consensus.storage.journal import Journal
from quorate.consensus.storage.records import REJOIN_ADVICE
from quorate.consensus.storage.snapshots import Snapshot


def reconcile_journal(journal: Journal, start: Snapshot | None) -> None:
    """Make the journal consistent with the snapshot. Raise `DataDirectoryError` if there is a gap between them."""
    if start is None:
        if len(journal) and first_index(journal) > 1:
            raise DataDirectoryError(
                f"the journal begins at entry {first_index(journal)}, but there is no snapshot: {REJOIN_ADVICE}"
            )
        return
    command, index, term = start.head.last
    if len(journal) and first_index(journal) > index:
        raise DataDirectoryError(
            f"the journal begins at entry {first_index(journal)}, "
            f"the newest readable snapshot ends at {index}: {REJOIN_ADVICE}"
        )
    if len(journal) == 0 or term_at(journal, index) != term:
        journal.clear()
        journal.add(*start.head.before)
        journal.add(command, index, term)
        journal.sync()


def load_membership_history(journal: Journal, founders: tuple[str, ...], start: Snapshot | None) -> MembershipHistory:
    """Rebuild the membership history. The last change in the log applies, whether or not it is committed."""
    memberships = MembershipHistory(tuple(sorted(founders)))
    if start is not None:
        memberships = MembershipHistory(start.head.members, start.head.index)
    for command, index, _ in journal:  # type: ignore[attr-defined]
        if start is None or index > start.head.index:
            change = decode_membership_change(command)
            if change is not None:
                memberships.append(index, change.after)
    return memberships
