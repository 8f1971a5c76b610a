"""Tells whether a snapshot continues the log that this node has committed, or comes from a *fork* of it.

Voters that are started from old copies of their data directories can form a quorum and commit other entries than the
group has. A voter with the current ledger must not follow their leader (I20). An append shows the conflict in its
terms, and a snapshot in its *term history*: the first index of each recent term.

Terms identify entries only if a fork does not use the same terms again. A restarted node therefore skips a random
number of terms, unless it hears a leader before its first campaign.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from random import Random

from quorate.consensus.storage.snapshots import SnapshotHead

TERMS_KEPT = 1000  # these must fit in a snapshot's header
TERM_STEP = 1000  # skips are multiples of this, so that a term's last digits still count the elections
TERM_STEPS_MAX = 100_000

TermStart = tuple[int, int]  # index, term


class Fork(RuntimeError):
    """The leader lacks entries that are committed here. This node must stop, and keep its ledger."""

    def __init__(self, node: str, leader: str, evidence: str) -> None:
        super().__init__(
            f"the leader {leader} lacks entries that {node} has committed ({evidence}), so {node} stops and keeps its "
            "ledger. This happens if a quorum of the voters was started from old copies of their data directories. "
            "Stop all nodes, and restore the newest ledger as docs/operate/backups.md describes"
        )


def terms_to_skip(rng: Random) -> int:
    return TERM_STEP * rng.randrange(1, TERM_STEPS_MAX)


class TermHistory:
    """The term history of the applied entries. `start` is the snapshot from which they continue, if any."""

    def __init__(self, start: SnapshotHead | None) -> None:
        self._starts = deque([(1, 0)] if start is None else _starts_of(start), maxlen=TERMS_KEPT)

    def applied(self, index: int, term: int) -> None:
        if term != self._starts[-1][1]:
            self._starts.append((index, term))

    def starts(self) -> tuple[TermStart, ...]:
        return tuple(self._starts)


def lacks_entry(head: SnapshotHead, index: int, term: int) -> bool:
    """Return whether the snapshot is known to cover another entry at `index` than the one from `term`."""
    starts = _starts_of(head)
    covering = [start_term for start_index, start_term in starts if start_index <= index]
    return covering[-1] != term if covering else starts[0][1] < term  # terms never decrease along a log


def _starts_of(head: SnapshotHead) -> Sequence[TermStart]:
    return head.term_starts or [head.last[1:]]
