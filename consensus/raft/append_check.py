"""Decides how a Raft follower handles an append: where to truncate, what to answer and how far to commit.

It enforces four rules that pysyncobj, the Raft library, breaks. IDs such as A2 refer to docs/develop/consensus.md.

- Matching entries are kept, so a late or duplicate message never shortens the log (A2).
- The log is truncated only at a real conflict, and never at or below the commit index. That would undo a committed
  command, so the node stops instead.
- The commit index advances only over entries that this message matched, not to the end of the local log (A1).
- A mismatch is answered with the first index that could still differ, so that the leader goes back by a whole term per
  round trip instead of one entry (E1).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

LogEntry = tuple[bytes, int, int]  # command, index, term


class Log(Protocol):
    """The entries in memory, oldest first. The log has no gaps and is never empty."""

    def __getitem__(self, position: int, /) -> LogEntry: ...

    def __len__(self) -> int: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Mismatch:
    """The append does not match and changes nothing. The leader should continue from `next_index`."""

    next_index: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Accept:
    """The append matches. The caller must truncate, append and flush before it acknowledges `next_index`."""

    truncate_from: int | None  # the index from which to truncate the log, if it conflicts
    entries: Sequence[LogEntry]
    next_index: int
    commit_index: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Divergence:
    """The leader contradicts an entry that is committed here. The log is unchanged, and this node must stop."""

    reason: str


def first_index(log: Log) -> int:
    return log[0][1]


def last_index(log: Log) -> int:
    return log[-1][1]


def term_at(log: Log, index: int) -> int | None:
    """Return the term of the entry at `index`, or `None` if that entry is not in memory."""
    position = index - first_index(log)
    return log[position][2] if 0 <= position < len(log) else None


def check_append(
    log: Log, *, prev_index: int, prev_term: int, entries: Sequence[LogEntry], leader_commit: int, commit_index: int
) -> Mismatch | Accept | Divergence:
    """Compare an append with the log. `entries` must follow `prev_index` without gaps.

    Entries that are committed here are assumed to equal the leader's (I3).
    """
    first, last = first_index(log), last_index(log)
    last_sent_index = prev_index + len(entries)
    if prev_index > last:
        return Mismatch(next_index=last + 1)
    if prev_index >= first and term_at(log, prev_index) != prev_term:
        if prev_index <= commit_index:
            return Divergence(
                reason=f"entry {prev_index} is committed here in another term than the leader's {prev_term}"
            )
        return Mismatch(next_index=max(_first_of_term(log, prev_index), commit_index + 1))
    # Count the leading entries that the log already has. Those below `first` are in a snapshot, and so committed.
    matching = 0
    while matching < len(entries):
        _, index, term = entries[matching]
        if index > last:
            break
        if index >= first and term_at(log, index) != term:
            break
        matching += 1
    new_entries = entries[matching:]
    # If the log already has an entry at the index of the first new one, the two conflict.
    truncate_from = new_entries[0][1] if new_entries and new_entries[0][1] <= last else None
    if truncate_from is not None and truncate_from <= commit_index:
        return Divergence(reason=f"the leader would cut entry {truncate_from}, which is committed here")
    known_index = max(last_sent_index, commit_index)  # the log is known to equal the leader's up to here
    return Accept(
        truncate_from=truncate_from,
        entries=new_entries,
        next_index=known_index + 1,
        commit_index=max(commit_index, min(leader_commit, known_index)),
    )


def _first_of_term(log: Log, index: int) -> int:
    """Return the index of the oldest entry in memory that has the same term as the entry at `index`."""
    position = index - first_index(log)
    term = log[position][2]
    while position > 0 and log[position - 1][2] == term:
        position -= 1
    return log[position][1]
