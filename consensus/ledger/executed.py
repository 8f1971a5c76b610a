"""The set of executed keys and their outcomes. It only grows, and nothing expires.

`Keys` is a set of keys, stored as one bitmap per shard (a fixed range of keys).

One sharded bitmap holds all executed keys. Most keys end as `DONE`, so only the other outcomes have an additional
bitmap each. A million cancelled keys thus cost bits rather than objects. `marks.py` decides which keys a command may
mark.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterator, Sequence
from functools import reduce
from typing import Any

import msgpack

from quorate.consensus.ledger.commands import CommandRefused, Origin
from quorate.consensus.ledger.key_set import KeySet
from quorate.consensus.ledger.packed.sharded_bitmap import (
    FEW_KEYS,
    Keys,
    ShardedBitmap,
    count,
    difference,
    from_keys,
    from_ranges,
    to_list,
    union,
)


class Outcome(enum.StrEnum):
    """How an executed key ended. The members are strings.

    Attributes:
        DONE: The work succeeded.
        DEAD: The work failed permanently.
        CANCELLED: The work was cancelled.
        ABANDONED: At-most-once work may have started and will not be run again.
        EXPIRED: The work did not start before its expiry time.
    """

    DONE = "done"
    DEAD = "dead"
    CANCELLED = "cancelled"
    ABANDONED = "abandoned"
    EXPIRED = "expired"


OTHER_OUTCOMES = tuple(outcome for outcome in Outcome if outcome is not Outcome.DONE)


class Executed:
    """The executed keys. Any thread may use `in`, `len`, `among` and `outcome`, because the sets only grow."""

    name = "executed"
    version = 2  # version 1 had no `EXPIRED` outcome
    opcodes = ()

    def __init__(self) -> None:
        self._all = ShardedBitmap()
        self._others: dict[Outcome, ShardedBitmap] = {outcome: ShardedBitmap() for outcome in OTHER_OUTCOMES}

    def __contains__(self, key: int) -> bool:
        return key in self._all

    def __len__(self) -> int:
        return len(self._all)

    def outcome(self, key: int) -> Outcome | None:
        if key not in self._all:
            return None
        return next((outcome for outcome, keys in self._others.items() if key in keys), Outcome.DONE)

    def tally(self, bounds: Sequence[int]) -> tuple[dict[Outcome, int], list[int]]:
        """Return the count per outcome and the keys not executed, within the ascending ranges `[first, stop, ...]`.

        Any thread may call this.
        """
        keys = from_ranges(bounds)
        executed = self._all.common(keys)
        return self._by_outcome(executed), to_list(difference(keys, executed))

    def count_outcomes(self, keys: Sequence[int]) -> dict[Outcome, int]:
        """Return the count per outcome of keys in any order. Any thread may call this."""
        return self._by_outcome(self._all.common(from_keys(keys)) if keys else {})

    def _by_outcome(self, executed: Keys) -> dict[Outcome, int]:
        others = {outcome: count(marked.common(executed)) for outcome, marked in self._others.items()}
        return {Outcome.DONE: count(executed) - sum(others.values()), **others}

    def among(self, keys: Sequence[int]) -> set[int]:
        """Return those of `keys` that have been executed."""
        if len(keys) <= FEW_KEYS:
            return {key for key in keys if key in self._all}
        return set(to_list(self._all.common(from_keys(keys))))  # for many keys, 10x faster than `in`

    def within(self, keys: KeySet, outcomes: Collection[Outcome] = ()) -> KeySet:
        """Return the executed keys of a set, or only those with one of `outcomes`. Any thread may call this."""
        found = self._all.common(dict(keys._parts))  # the copy is atomic
        for outcome in outcomes and set(Outcome).difference(outcomes):
            if outcome is Outcome.DONE:
                found = reduce(union, (marked.common(found) for marked in self._others.values()))
            else:
                found = difference(found, self._others[outcome].common(found))
        return KeySet._of(found)

    def already(self, keys: Keys) -> Keys:
        """Return those of `keys` that have been executed, as bitmaps."""
        return self._all.common(keys)

    def mark(self, keys: Keys, outcome: Outcome) -> Keys:
        """Mark keys with this outcome. Return the keys that were already executed, which keep their outcome."""
        already = self._all.common(keys)
        new_keys = difference(keys, already) if already else keys
        if outcome is not Outcome.DONE:
            self._others[outcome].add(new_keys)  # first, so that no concurrent reader sees the key as DONE
        self._all.add(new_keys)
        return already

    def apply(self, command: list[Any], context: Origin) -> Any:
        raise CommandRefused("the executed set has no commands of its own")

    def freeze(self) -> Iterator[bytes]:
        """Capture the state for a snapshot. Each piece is labeled with its outcome, or with "" for all keys."""
        parts = [("", self._all.freeze()), *((str(o), keys.freeze()) for o, keys in self._others.items())]
        return (bytes(msgpack.packb([name, piece])) for name, pieces in parts for piece in pieces)

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        parts: dict[str, list[bytes]] = {}
        for piece in pieces:
            name, data = msgpack.unpackb(piece)
            parts.setdefault(name, []).append(data)
        for outcome, keys in self._others.items():
            keys.load(parts.pop(str(outcome), []))
        self._all.load(parts.pop("", []))
        if parts:
            raise ValueError(f"the executed set has outcomes that this node does not know: {sorted(parts)}")
