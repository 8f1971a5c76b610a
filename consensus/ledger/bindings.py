"""The table that binds unique values to keys, so that all submits with the same value create one task.

A binding lasts until its time has passed *and* its key has been executed, so a task that waits for days keeps its
value. The current time comes from the entry being applied. A wrong clock can therefore end a binding early or late, but
does so on every node.

A binding is *confirmed* after the broker has acknowledged the task's record. A caller that finds an unconfirmed binding
stores the record again under the bound key.

A binding may have a *fingerprint*: a number that describes the work it was made for, so that a later caller can tell a
repetition from other work with the same value. Version 0.7 cannot apply such a `bind`, so the first one shuts it out.

An expired binding is removed by the next `bind` of its value or by the sweep, in which each `bind` cleans one of 65,536
shards. `unbind` ends a binding early, but only if its key has been executed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Any, NamedTuple

import msgpack

from quorate.consensus.ledger.blocks import FIRST_KEY, Blocks
from quorate.consensus.ledger.commands import CommandRefused, Opcode
from quorate.consensus.ledger.executed import Executed
from quorate.consensus.ledger.packed.packed_map import SHARDS, PackedMap, shard_of
from quorate.consensus.ledger.table import Context

VALUE_CHARACTERS_MAX = 1024
TIME_MS_END = 1 << 62
FINGERPRINT_MAX = (1 << 64) - 1
FINGERPRINTS_PROTOCOL = 7  # the link protocol of version 0.8


class Binding(NamedTuple):
    """The key that owns a unique value, at least until the Unix time `until_ms`."""

    key: int
    until_ms: int
    confirmed: bool


class Bindings:
    """The bindings by unique value. Any thread may call `get`, `len` and `unconfirmed`."""

    name = "bindings"
    version = 2
    opcodes = (Opcode.BIND, Opcode.CONFIRM, Opcode.UNBIND)

    def __init__(self, blocks: Blocks, executed: Executed) -> None:
        self._blocks = blocks
        self._executed = executed
        self._values: PackedMap[str] = PackedMap()
        self._sweep_shard = 0
        self._earliest_ms: dict[int, int] = {}  # by shard, where known: no binding expires before this time
        self._has_fingerprints = False

    @property
    def snapshot_version(self) -> int:
        """The format to write, which older nodes can read until the first fingerprint is stored."""
        return self.version if self._has_fingerprints else 1

    @property
    def protocol_min(self) -> int:
        return FINGERPRINTS_PROTOCOL if self._has_fingerprints else 0

    def __len__(self) -> int:
        return len(self._values)

    def get(self, value: str) -> Binding | None:
        """Return the binding of a value, including an expired one that has not been removed yet."""
        packed = self._values.get(value)
        return None if packed is None else Binding(*packed[:3])

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [Opcode.BIND, str() as value, int() as key, int() as until_ms, *fingerprint] if (
                len(value) <= VALUE_CHARACTERS_MAX
            ):
                if not FIRST_KEY <= key < self._blocks.next_key:
                    raise CommandRefused(f"key {key} was never handed out")
                if not 0 <= until_ms < TIME_MS_END:
                    raise CommandRefused(f"{until_ms} is no time in milliseconds")
                if fingerprint and (list(map(type, fingerprint)) != [int] or fingerprint[0] <= 0):
                    raise CommandRefused("malformed bind: a fingerprint is one positive integer")
                return self._bind(value, key, until_ms, fingerprint, context.time_ms)
            case [Opcode.CONFIRM, str() as value, int() as key]:
                return self._confirm(value, key)
            case [Opcode.UNBIND, str(value)]:
                return self._unbind(value)
            case _:
                raise CommandRefused(f"malformed bind: a value has at most {VALUE_CHARACTERS_MAX} characters")

    def _bind(self, value: str, key: int, until_ms: int, fingerprint: list[int], now_ms: int) -> list[Any]:
        """Bind the value unless it has an unexpired binding. Return `[key, confirmed]` of the binding in effect.

        `fingerprint` has at most one item. If it has one, the answer also has the fingerprint in effect, if any.
        """
        self._sweep(now_ms)
        self._has_fingerprints |= bool(fingerprint)
        row = self._values.get(value)
        if row is None or self._has_expired(Binding(*row[:3]), now_ms):
            row = [key, until_ms, False, *fingerprint]
            self._values.put(value, row)
            if until_ms < self._earliest_ms.get(shard := shard_of(value), 0):
                self._earliest_ms[shard] = until_ms
        return [row[0], *row[2 : 3 + len(fingerprint)]]

    def _confirm(self, value: str, key: int) -> bool:
        # The binding may have ended, and a newer one for another key must not be confirmed.
        binding = self._values.update(value, lambda old: [*old[:2], True, *old[3:]] if old[0] == key else old)
        return binding is not None and binding[0] == key

    def _unbind(self, value: str) -> list[Any]:
        """Free the value if its key has been executed. Return `[its key or 0, whether the value is now free]`."""
        binding = self.get(value)
        if binding is None:
            return [0, True]
        is_free = binding.key in self._executed
        if is_free:
            self._values.remove(value)
        return [binding.key, is_free]

    def _has_expired(self, binding: Binding, now_ms: int) -> bool:
        return binding.until_ms <= now_ms and binding.key in self._executed

    def _sweep(self, now_ms: int) -> None:
        """Remove the expired bindings of the next shard."""
        shard, self._sweep_shard = self._sweep_shard, (self._sweep_shard + 1) % SHARDS
        if self._earliest_ms.get(shard, 0) <= now_ms:
            kept = self._values.prune(shard, lambda row: row[1] > now_ms or row[0] not in self._executed)
            if kept:
                self._earliest_ms[shard] = min([row[1] for row in kept])

    def forget(self, value: str) -> None:
        """Remove a binding outside the log. Use this only on an offline ledger that no node replicates."""
        self._values.remove(value)

    def freeze(self) -> Iterator[bytes]:
        """Capture the state for a snapshot: the position of the sweep, then the bindings."""
        return chain([bytes(msgpack.packb(self._sweep_shard))], self._values.freeze())

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self._sweep_shard = msgpack.unpackb(pieces[0])
        self._earliest_ms = {}
        self._has_fingerprints = version >= 2
        self._values.load(pieces[1:])
