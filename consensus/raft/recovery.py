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
from quorate.consensus.raft.membership import GroupLog, group_change
from quorate.consensus.storage.journal import Journal
from quorate.consensus.storage.records import REJOIN
from quorate.consensus.storage.snapshots import Snapshot


def align(journal: Journal, start: Snapshot | None) -> None:
    """Make the journal consistent with the snapshot. Raise `DataDirectoryError` if there is a gap between them."""
    if start is None:
        if len(journal) and first_index(journal) > 1:
            raise DataDirectoryError(
                f"the journal begins at entry {first_index(journal)}, but there is no snapshot: {REJOIN}"
            )
        return
    command, index, term = start.head.last
    if len(journal) and first_index(journal) > index:
        raise DataDirectoryError(
            f"the journal begins at entry {first_index(journal)}, "
            f"the newest readable snapshot ends at {index}: {REJOIN}"
        )
    if len(journal) == 0 or term_at(journal, index) != term:
        journal.clear()
        journal.add(*start.head.before)
        journal.add(command, index, term)
        journal.sync()


def group_log(journal: Journal, founders: tuple[str, ...], start: Snapshot | None) -> GroupLog:
    """Rebuild the membership history. The last change in the log applies, whether or not it is committed."""
    groups = GroupLog(tuple(sorted(founders)))
    if start is not None:
        groups = GroupLog(start.head.members, start.head.index)
    for command, index, _ in journal:  # type: ignore[attr-defined]
        if start is None or index > start.head.index:
            change = group_change(command)
            if change is not None:
                groups.append(index, change.after)
    return groups
