"""Stores the claims of the ledger.

A claim (`claim.py`) is stored in one of two forms:

- The general form is a *row* of two integers, `(attempts, session_flags)`. `attempts` packs the numbers of the current
  attempt and of the last failed one, and `session_flags` packs the session and some flags.
- Nearly every claim is a *first claim*: it is for attempt 1, and stays unchanged until the task finishes. Only its
  session needs to be stored, so a batch of first claims is added to a bitmap of keys (`Keys`) for that session. This
  costs a few operations per batch instead of per key.

Lookups and snapshots present both forms as rows. Changing a first claim moves it from the bitmap to a row.

Other threads read without a lock. Bitmaps are therefore replaced, never mutated, and a claim that moves gets its row
before it loses its bit. A reader that copies the bitmaps before it reads the rows finds the claim in at least one form.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from heapq import merge
from operator import itemgetter

from quorate.consensus.ledger.claim import FLAG_BITS
from quorate.consensus.ledger.packed.packed_rows import Change, PackedRows, Row
from quorate.consensus.ledger.packed.sharded_bitmap import (
    SHARD_BITS,
    Keys,
    difference,
    from_keys,
    from_ranges,
    has,
    intersection,
    to_list,
    union,
)

FIRST_ATTEMPT = 1  # the `attempts` of a first claim: attempt 1, with no failed attempt before it

FirstClaims = dict[int, Keys]  # by session; sessions without first claims are omitted


class ClaimRows:
    """The claims by key. Any thread may call `read`, `rows` and `len`; the rest is for the Raft thread."""

    __slots__ = ("_bitmaps", "_rows")

    def __init__(self) -> None:
        self._rows = PackedRows()
        self._bitmaps: FirstClaims = {}

    def __len__(self) -> int:
        bitmaps = list(self._bitmaps.values())
        return len(self._rows) + sum(len(offsets) for keys in bitmaps for offsets in keys.values())

    def get(self, key: int) -> Row | None:
        """Return the row of one key, or `None` if it has no claim."""
        return self._rows.get(key) or _first_row(self._bitmaps, key)

    def get_all(self, keys: Sequence[int]) -> list[Row | None]:
        """Like `get`, for many keys in one pass. The keys must be strictly ascending."""
        return _with_first_claims(self._bitmaps, keys, self._rows.get_all(keys))

    def read(self, keys: Sequence[int]) -> list[Row | None]:
        """Like `get_all`, but safe to call from any thread, because it reads from copies."""
        bitmaps = dict(self._bitmaps)
        return _with_first_claims(bitmaps, keys, self._rows.read(keys))

    def within(self, bounds: Sequence[int]) -> list[int]:
        """Return the sorted keys that have a claim and lie within the ranges `[start, stop, start, stop, ...]`."""
        found: list[int] = []
        if bounds and self._rows.any_within(bounds[0], bounds[-1]):
            for start, stop in zip(bounds[::2], bounds[1::2], strict=True):
                found += self._rows.within(start, stop)
        if self._bitmaps:
            keys = from_ranges(bounds)
            first_claims = [key for claimed in self._bitmaps.values() for key in to_list(intersection(keys, claimed))]
            if first_claims:
                return sorted(found + first_claims)
        return found

    def claim_first(self, session: int, keys: Keys) -> bool:
        """Record a first claim on all keys, or return false and change nothing if any of them may be claimed already.

        `keys` has one bitmap of offsets per *shard*, a fixed range of keys. The test is conservative: it also fails if
        another key has a row and lies between the lowest and the highest of `keys` in a shard.
        """
        for shard, offsets in keys.items():
            shard_start = shard << SHARD_BITS
            if self._rows.any_within(shard_start + offsets.min(), shard_start + offsets.max() + 1):
                return False
        if any(intersection(keys, claimed) for claimed in self._bitmaps.values()):
            return False
        self._bitmaps[session] = union(self._bitmaps.get(session, {}), keys)
        return True

    def first_claims(self, session: int, keys: Sequence[int]) -> Keys:
        """Return those of `keys`, which must not be empty, that are in this session's bitmap of first claims."""
        claimed = self._bitmaps.get(session)
        return {} if claimed is None else intersection(from_keys(keys), claimed)

    def drop_first(self, session: int, keys: Keys) -> None:
        """Remove keys from this session's bitmap of first claims."""
        remaining = difference(self._bitmaps[session], keys)
        if remaining:
            self._bitmaps[session] = remaining
        else:
            del self._bitmaps[session]

    def change(self, changes: Sequence[Change]) -> None:
        """Apply `(key, row)` pairs, where a row of `None` removes the claim. The keys must be strictly ascending.

        A change also replaces a first claim, so the changed keys are removed from the bitmaps.
        """
        self._rows.change(changes)
        if self._bitmaps and changes:
            keys = from_keys([key for key, _ in changes])
            for session, claimed in list(self._bitmaps.items()):
                if intersection(keys, claimed):
                    self.drop_first(session, keys)

    def rows(self) -> Iterator[tuple[int, int, int]]:
        """Yield every `(key, *row)` in key order, as of the start of the iteration. Any thread may call this."""
        bitmaps = dict(self._bitmaps)
        previous_key = -1
        # A key may briefly have both a row and a bit. The row comes first and wins.
        for row in merge(self._rows.rows(), _first_rows(bitmaps), key=itemgetter(0)):
            if row[0] != previous_key:
                yield row
            previous_key = row[0]

    def freeze(self) -> Iterator[bytes]:
        """Capture the claims for a snapshot, and return an iterator that serializes them."""
        return _snapshot_pieces(self._rows.copy(), dict(self._bitmaps))

    def load(self, pieces: Sequence[bytes]) -> None:
        self._rows.load(pieces)
        self._bitmaps = {}


def _first_row(bitmaps: FirstClaims, key: int) -> Row | None:
    """Return the row that is equivalent to the key's bit in one of the bitmaps, or `None` if it has no bit."""
    for session, claimed in bitmaps.items():
        if has(claimed, key):
            return FIRST_ATTEMPT, session << FLAG_BITS
    return None


def _with_first_claims(bitmaps: FirstClaims, keys: Sequence[int], rows: list[Row | None]) -> list[Row | None]:
    """Fill the gaps in `rows`, which has one item per key, from the bitmaps."""
    if not bitmaps:
        return rows
    return [row or _first_row(bitmaps, key) for key, row in zip(keys, rows, strict=True)]


def _first_rows(bitmaps: FirstClaims) -> list[tuple[int, int, int]]:
    """Return all claims in the bitmaps as `(key, *row)`, sorted by key."""
    return sorted(
        (key, FIRST_ATTEMPT, session << FLAG_BITS) for session, claimed in bitmaps.items() for key in to_list(claimed)
    )


def _snapshot_pieces(rows: PackedRows, bitmaps: FirstClaims) -> Iterator[bytes]:
    """Add the first claims to `rows`, which must be a copy, and serialize it lazily for a snapshot."""
    rows.change([(key, (attempts, session_flags)) for key, attempts, session_flags in _first_rows(bitmaps)])
    yield from rows.freeze()
