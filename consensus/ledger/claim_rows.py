"""Stores the entries of claimed keys: batches of first claims in bitmaps, and all others as rows.

Nearly every claim is the first for its key and ends with a mark, so only its session needs to be stored. First claims
from one command go into that session's bitmap, which costs a few operations per batch instead of per key. Readers see
them as ordinary rows. Changing such a claim turns it into a row, and snapshots contain only rows. The two forms are
equivalent.

Bitmaps are replaced, never mutated. When a key becomes a row, the row is added before its bit is removed. A concurrent
reader that takes the bitmaps first and gives rows precedence therefore misses no key.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from heapq import merge
from operator import itemgetter

from quorate.consensus.ledger.claim import FLAG_BITS
from quorate.consensus.ledger.packed_rows import Change, PackedRows, Row
from quorate.consensus.ledger.sharded_bitmap import (
    SHARD_BITS,
    Keys,
    common,
    gathered,
    has,
    joined,
    listed,
    split,
    without,
)

FIRST = 1  # the first number in the row of a first claim: `after` 0, attempt 1

FirstClaims = dict[int, Keys]  # by session; sessions without first claims are omitted


class ClaimRows:
    """The claim entries by key. Any thread may call `read`, `rows` and `len`; the rest is for the applying thread."""

    __slots__ = ("_first", "_rows")

    def __init__(self) -> None:
        self._rows = PackedRows()
        self._first: FirstClaims = {}

    def __len__(self) -> int:
        first = list(self._first.values())
        return len(self._rows) + sum(len(part) for keys in first for part in keys.values())

    def get(self, key: int) -> Row | None:
        return self._rows.get(key) or _first_row(self._first, key)

    def get_all(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the row of each key, or `None`. The keys must be strictly ascending."""
        return _with_first(self._first, keys, self._rows.get_all(keys))

    def read(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the row of each key, or `None`. Any thread may call this."""
        first = dict(self._first)
        return _with_first(first, keys, self._rows.read(keys))

    def within(self, bounds: Sequence[int]) -> list[int]:
        """Return the sorted keys that have an entry and lie within the ranges `[first, stop, first, stop, ...]`."""
        found: list[int] = []
        if bounds and self._rows.any_within(bounds[0], bounds[-1]):
            for first, stop in zip(bounds[::2], bounds[1::2], strict=True):
                found += self._rows.within(first, stop)
        if self._first:
            keys = split(bounds)
            first_claims = [key for held in self._first.values() for key in listed(common(keys, held))]
            if first_claims:
                return sorted(found + first_claims)
        return found

    def claim_first(self, session: int, keys: Keys) -> bool:
        """Record a first claim on all keys. Return false and change nothing if any of them may have an entry."""
        for number, part in keys.items():
            base = number << SHARD_BITS
            if self._rows.any_within(base + part.min(), base + part.max() + 1):
                return False
        if any(common(keys, held) for held in self._first.values()):
            return False
        self._first[session] = joined(self._first.get(session, {}), keys)
        return True

    def first_claims(self, session: int, keys: Sequence[int]) -> Keys:
        """Return those of `keys`, which must not be empty, that are in this session's bitmap of first claims."""
        held = self._first.get(session)
        return {} if held is None else common(gathered(keys), held)

    def drop_first(self, session: int, keys: Keys) -> None:
        """Remove keys from this session's bitmap of first claims."""
        left = without(self._first[session], keys)
        if left:
            self._first[session] = left
        else:
            del self._first[session]

    def change(self, changes: Sequence[Change]) -> None:
        """Store each row, or remove it if it is `None`. The keys must be strictly ascending."""
        self._rows.change(changes)
        if self._first and changes:
            keys = gathered([key for key, _ in changes])
            for session, held in list(self._first.items()):
                if common(keys, held):
                    self.drop_first(session, keys)

    def rows(self) -> Iterator[tuple[int, int, int]]:
        """Yield every `(key, a, b)` in key order, as of the start of the iteration. Any thread may call this."""
        first = dict(self._first)
        before = -1
        # A row precedes the bit of the same key.
        for row in merge(self._rows.rows(), _first_rows(first), key=itemgetter(0)):
            if row[0] != before:
                yield row
            before = row[0]

    def freeze(self) -> Iterator[bytes]:
        return _frozen(self._rows.copy(), dict(self._first))

    def load(self, pieces: Sequence[bytes]) -> None:
        self._rows.load(pieces)
        self._first = {}


def _first_row(first: FirstClaims, key: int) -> Row | None:
    for session, held in first.items():
        if has(held, key):
            return FIRST, session << FLAG_BITS
    return None


def _with_first(first: FirstClaims, keys: Sequence[int], rows: list[Row | None]) -> list[Row | None]:
    if not first:
        return rows
    return [row or _first_row(first, key) for key, row in zip(keys, rows, strict=True)]


def _first_rows(first: FirstClaims) -> list[tuple[int, int, int]]:
    return sorted((key, FIRST, session << FLAG_BITS) for session, held in first.items() for key in listed(held))


def _frozen(rows: PackedRows, first: FirstClaims) -> Iterator[bytes]:
    """Add the first claims to `rows`, which must be a copy, and serialize it lazily for a snapshot."""
    rows.change([(key, (word, lower)) for key, word, lower in _first_rows(first)])
    yield from rows.freeze()
