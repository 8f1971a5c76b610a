"""The table that allocates blocks of keys by advancing a counter, so that no key is ever allocated twice.

A node reserves a block of keys under its open session, so that most submits need not wait for Raft. `Skips` moves the
counter by any distance.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgpack

from quorate.consensus.ledger.commands import CommandRefused, Opcode, Origin
from quorate.consensus.ledger.sessions import Sessions

FIRST_KEY = 1
KEYS_END = 1 << 63
RESERVE_KEYS_MAX = 1 << 20
SAFE_KEYS_END = 1 << 53  # JavaScript and many JSON parsers round larger integers
CLOCK_EPOCH_S = 1_735_689_600  # 2025-01-01
CLOCK_KEYS_PER_S = 2_000_000  # reaches `SAFE_KEYS_END` in 2167
OVERTAKEN_CLOCK_SKIP = 1 << 40
SKIP_PROTOCOL = 7  # the link protocol of version 0.8


def first_key_at(now_s: float, high_water: int) -> int:
    """Return the first key of a ledger that is restored at this Unix time.

    A fixed distance from `high_water` would issue the same keys after two restores of one backup. It is used only if
    the clock is evidently wrong, or keys were reserved faster than it advances.
    """
    by_clock = int((now_s - CLOCK_EPOCH_S) * CLOCK_KEYS_PER_S)
    return by_clock if by_clock > high_water else high_water + OVERTAKEN_CLOCK_SKIP


class Blocks:
    """The key allocator. Any thread may read `next_key`, the lowest key that has not been reserved."""

    name = "blocks"
    version = 1
    opcodes = (Opcode.RESERVE,)

    def __init__(self, sessions: Sessions) -> None:
        self.next_key = FIRST_KEY
        self._sessions = sessions

    def apply(self, command: list[Any], context: Origin) -> Any:
        match command:
            case [Opcode.RESERVE, int(session), int(count)]:
                self._sessions.require_open(session)
                return self.reserve(count)
            case _:
                raise CommandRefused("malformed reserve")

    def reserve(self, count: int) -> int:
        """Allocate `count` keys and return the first, or raise `CommandRefused`. Other tables may call this too."""
        if not 1 <= count <= RESERVE_KEYS_MAX:
            raise CommandRefused(f"a block of {count} keys: ask for 1 to {RESERVE_KEYS_MAX}")
        if self.next_key + count > KEYS_END:
            raise CommandRefused("all keys below 2^63 were handed out")
        first = self.next_key
        self.next_key += count
        return first

    def freeze(self) -> Iterator[bytes]:
        """Serialize the counter for a snapshot."""
        return iter([bytes(msgpack.packb(self.next_key))])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        [piece] = pieces
        self.next_key = msgpack.unpackb(piece)


class Skips:
    """Advances the allocator's counter, and stores `first_key`, below which no key counts as reserved.

    A skip has no effect if the counter is above its `unless_above`, so several nodes can propose one concurrently.
    """

    name = "skips"
    version = 1
    opcodes = (Opcode.SKIP,)

    def __init__(self, blocks: Blocks) -> None:
        self.first_key = FIRST_KEY
        self.is_unused = True
        self._blocks = blocks

    @property
    def protocol_min(self) -> int:
        return 0 if self.is_unused else SKIP_PROTOCOL

    def reserved(self) -> range:
        """Return the keys that have been reserved or skipped. Any thread may call this."""
        return range(self.first_key, self._blocks.next_key)

    def apply(self, command: list[Any], context: Origin) -> None:
        match command:
            case [Opcode.SKIP, int(first), int(next_key), int(unless_above)] if 0 < first <= next_key < KEYS_END:
                self.is_unused = False
                if self._blocks.next_key <= unless_above:
                    self._blocks.next_key = max(self._blocks.next_key, next_key)
                    self.first_key = first
            case _:
                raise CommandRefused("malformed skip")

    def freeze(self) -> Iterator[bytes]:
        return iter([bytes(msgpack.packb(self.first_key))])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self.is_unused = not pieces
        self.first_key = msgpack.unpackb(pieces[0]) if pieces else FIRST_KEY
