"""The replicated table that decides in which sequence related tasks run.

A user can give tasks an *order key*, such as an account ID, to make them run one at a time. Kafka cannot provide this
sequence, because the tasks may lie in any partition, and retries move their records. So this table keeps a list of task
IDs for each order key, and a task may start when all tasks before it have finished (are *executed*).

In the code, `order` is the integer hash of an order key, and `key` is always a task ID.

A submit takes three steps. For task 12, which follows task 11:

1. *Append* the key. It is stored negated, which means unconfirmed: `[11, -12]`.
2. Store the task in Kafka.
3. *Confirm* the key: `[11, 12]`. Only a confirmed key may start.

If the submitter dies before step 3, a `skip` command eventually removes the key. That is safe, because its task cannot
be running. Confirming a key that is not listed appends it, so a stored task still runs even if the table was lost.

Keys are added only at the end of a list. A node with an outdated copy of the table may therefore delay a task, but
cannot start one early.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

import msgpack

from quorate.cluster.node.ordering.bursts import BurstTable
from quorate.cluster.node.ordering.key_list import KeyList
from quorate.consensus import CommandRefused, Context
from quorate.consensus.ledger.packed.packed_map import PackedMap

OPCODE = 72
PAIRS_MAX = 2000  # per command, at 18 bytes each
TASKS_PER_ORDER_MAX = 10_000  # every change copies the order's list
TASKS_MAX = 2_000_000  # in all lists together; this also bounds the records that nodes keep behind the heads
COMPACTIONS_MAX = 8  # full lists that one command may compact by removing all executed keys, at about 2 ms each
UNCONFIRMED_MAX = 50_000  # appends are refused while this many keys are unconfirmed

Pair = tuple[int, int]  # an order, and the key of one of its tasks


def append(pairs: Iterable[Pair]) -> list[Any]:
    """Return the command that appends unconfirmed keys. Its answer lists the keys that a limit refused."""
    return [OPCODE, "append", list(map(list, pairs))]


def confirm(pairs: Iterable[Pair]) -> list[Any]:
    """Return the command that says that all Kafka replicas have the records of these keys."""
    return [OPCODE, "confirm", list(map(list, pairs))]


def remove(pairs: Iterable[Pair]) -> list[Any]:
    """Return the command that removes these keys, and any executed keys at the start of the same lists."""
    return [OPCODE, "remove", list(map(list, pairs))]


def skip(number: int) -> list[Any]:
    """Return the command that removes the keys that were appended up to command `number` and are still unconfirmed.

    The table numbers its commands from 1, as it applies them. See `OrderTable.number`.
    """
    return [OPCODE, "skip", number]


class OrderTable:
    """Stores the list of keys of each order. An unconfirmed key is stored as its negative.

    The table is part of the ledger, which calls `apply` for each committed command. All commands are safe to repeat.
    Any thread may read.

    Attributes:
        tasks: The number of keys in all lists together.
        number: The sequence number of the latest command applied, or 0 if there was none.
        oldest_unconfirmed: The sequence number of the command that appended the oldest unconfirmed key, or 0.
        disruptions: Changes whenever a list may have lost a confirmed key whose task is unfinished. Not replicated.
        bursts: The table of debounced tasks, which appends to these lists. The ledger needs both tables.
    """

    name = "task_order"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self._lists: PackedMap[int] = PackedMap()  # by order, the bytes of its `KeyList`
        # For each unconfirmed pair, oldest first, the sequence number of the command that last appended it.
        self._unconfirmed: dict[Pair, int] = {}
        self.tasks = self.number = self.oldest_unconfirmed = self.disruptions = 0
        self.bursts = BurstTable(self)

    def __len__(self) -> int:
        return len(self._lists)

    @property
    def is_unused(self) -> bool:
        """Whether the ledger leaves this table out of snapshots."""
        return not self.number

    def keys_of(self, order: int) -> KeyList:
        """Return the keys of an order, some of which may be executed."""
        return KeyList(self._lists.get(order) or b"")

    def unconfirmed(self) -> list[Pair]:
        """Return the unconfirmed keys with their orders, oldest first."""
        return list(self._unconfirmed)

    def items(self) -> Iterator[tuple[int, KeyList]]:
        return ((order, KeyList(packed)) for order, packed in self._lists.items())

    def is_idle(self, order: int, context: Context) -> bool:
        """Return whether all tasks of an order have finished."""
        return all(abs(key) in context.executed for key in self.keys_of(order))

    def enqueue(self, order: int, key: int, context: Context) -> None:
        """Append the key of a stored task, as part of another table's command."""
        self.apply(confirm([(order, key)]), context)

    def dequeue(self, order: int, key: int, context: Context) -> None:
        self.apply(remove([(order, key)]), context)

    def apply(self, command: list[Any], context: Context) -> list[int]:
        """Apply a command. Return the keys that an append had to refuse because of a limit."""
        refused: list[int] = []
        match command:
            case [int(), "append", list(pairs)] if _are_pairs(pairs):
                if len(self._unconfirmed) >= UNCONFIRMED_MAX:
                    raise CommandRefused(f"{UNCONFIRMED_MAX} ordered tasks are already waiting to be stored in Kafka")
                for order, listed, keys in self._edit_lists(pairs, context):
                    refused += self._append(order, listed, keys)
            case [int(), "confirm", list(pairs)] if _are_pairs(pairs):
                for order, listed, keys in self._edit_lists(pairs, context):
                    self._confirm(order, listed, keys)
            case [int(), "remove", list(pairs)] if _are_pairs(pairs):
                self._remove(pairs, context)
            case [int(), "skip", int(number)]:
                abandoned = [pair for pair, appended_by in self._unconfirmed.items() if appended_by <= number]
                self._remove(abandoned, context)
            case _:
                raise CommandRefused("malformed command for the order of tasks")
        self.number += 1
        self.oldest_unconfirmed = next(iter(self._unconfirmed.values()), 0)
        return refused

    def _edit_lists(self, pairs: Sequence[Pair], context: Context) -> Iterator[tuple[int, KeyList, dict[int, bool]]]:
        """Group `pairs` by order, and let the caller edit the list of each order in turn.

        Yields:
            order: The order to edit.
            listed: Its stored list, without the executed keys at the start. The caller changes it in place, and this
                generator stores it when the caller's loop continues.
            keys: The keys that `pairs` has for this order, each mapped to whether it is executed.
        """

        def are_executed(keys: Sequence[int]) -> list[bool]:
            found = context.executed.among(keys)
            return [key in found for key in keys]

        executed = context.executed.among([key for _, key in pairs])
        by_order: dict[int, dict[int, bool]] = {}
        for order, key in pairs:
            by_order.setdefault(order, {})[key] = key in executed
        compactions = 0
        for order, keys in by_order.items():
            listed = self.keys_of(order)
            stored_length = len(listed)
            listed.delete(0, listed.first_unfinished(are_executed))
            if len(listed) + len(keys) > TASKS_PER_ORDER_MAX and compactions < COMPACTIONS_MAX:
                # Also remove executed keys from the middle, so that cancelled tasks do not count toward the limit.
                compactions += 1
                unfinished = listed.unfinished(are_executed)
                listed = KeyList()
                listed.extend(unfinished)
            length_before_edit = len(listed)
            self.tasks -= stored_length - length_before_edit
            yield order, listed, keys
            self.tasks += len(listed) - length_before_edit
            if listed:
                self._lists.put(order, listed.packed)
            else:
                self._lists.remove(order)

    def _append(self, order: int, listed: KeyList, keys: dict[int, bool]) -> list[int]:
        """Append the new keys as unconfirmed, and return those that do not fit."""
        already_appended = {key for key in keys if -key in listed}  # and still unconfirmed
        new = [
            key for key, is_executed in keys.items() if not (is_executed or key in already_appended or key in listed)
        ]
        capacity = max(0, min(TASKS_PER_ORDER_MAX - len(listed), TASKS_MAX - self.tasks))
        listed.extend(-key for key in new[:capacity])
        # Move each key to the end of `_unconfirmed`, which must stay sorted by age. A repeated submit thus restarts
        # the time until its key is skipped.
        for key in (*sorted(already_appended), *new[:capacity]):
            self._forget_unconfirmed(order, [key])
            self._unconfirmed[order, key] = self.number + 1
        return new[capacity:]

    def _confirm(self, order: int, listed: KeyList, keys: dict[int, bool]) -> None:
        for key, is_executed in keys.items():
            if (index := listed.find(-key)) is not None:
                listed[index] = key
            elif not (is_executed or key in listed):
                listed.extend([key])
        self._forget_unconfirmed(order, keys)

    def _remove(self, pairs: Sequence[Pair], context: Context) -> None:
        is_disruptive = False
        for order, listed, keys in self._edit_lists(pairs, context):
            is_disruptive |= any(not is_executed and key in listed for key, is_executed in keys.items())
            for signed_key in (*keys, *(-key for key in keys)):  # each key may be confirmed or unconfirmed
                if (index := listed.find(signed_key)) is not None:
                    listed.delete(index, index + 1)
            self._forget_unconfirmed(order, keys)
        self.disruptions += is_disruptive  # only now, because readers must then find the changed lists

    def _forget_unconfirmed(self, order: int, keys: Iterable[int]) -> None:
        for key in keys:
            self._unconfirmed.pop((order, key), None)

    def freeze(self) -> Iterator[bytes]:
        """Return the pieces of a snapshot: one for the counters and the unconfirmed keys, followed by the lists."""
        state = self.tasks, self.number, list(self._unconfirmed.items())
        # The one-item generator captures `state` now, but defers the packing until the snapshot is written.
        return chain((bytes(msgpack.packb(one)) for one in (state,)), self._lists.freeze())

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        """Restore the table from the pieces that `freeze` returned. No pieces mean an empty table."""
        self.tasks, self.number, unconfirmed = msgpack.unpackb(pieces[0], use_list=False) if pieces else (0, 0, ())
        self._unconfirmed = dict(unconfirmed)
        self.oldest_unconfirmed = next(iter(self._unconfirmed.values()), 0)
        self._lists.load(pieces[1:])
        self.disruptions += 1


def _are_pairs(pairs: list[Any]) -> bool:
    return len(pairs) <= PAIRS_MAX and all(
        type(pair) is list and len(pair) == 2 and all(type(one) is int and 0 < one < 1 << 63 for one in pair)
        for pair in pairs
    )
