"""The ledger's state machine without a log, peers or a disk, for application tests.

Each command is applied immediately, in the caller's thread.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any, Protocol, TypeVar

from quorate.consensus.ledger.bindings import Binding
from quorate.consensus.ledger.blocks import FIRST_KEY
from quorate.consensus.ledger.claim import Claim
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.ledger.executed import Outcome
from quorate.consensus.ledger.key_set import KeySet
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.packed.sharded_bitmap import from_ranges
from quorate.consensus.ledger.table import Context, Table

NODE, PROPOSER = "memory", 1  # placeholders for the node that owns the session and proposes every command

Answer = TypeVar("Answer", covariant=True)


class Performable(Protocol[Answer]):
    """An operation of `consensus/operations.py`.

    `command` builds the ledger command from a session number, and `read` decodes the ledger's answer.
    """

    @property
    def command(self) -> Callable[[int], list[Any]]: ...
    @property
    def read(self) -> Callable[[Any], Answer]: ...


class SingleLedger:
    """An in-memory ledger for tests, with keys, unique values, claims and marks, but no log or peers.

    It has one session, which never ends. It is not thread-safe.

    Args:
        tables: Custom tables, as for `KeyService`.
        first_key: The first key to issue.
    """

    def __init__(self, tables: Sequence[Table] = (), *, first_key: int = FIRST_KEY) -> None:
        machine = LedgerMachine(tables)
        self._sessions = machine.sessions
        self._blocks = machine.blocks
        self._executed = machine.executed
        self._bindings = machine.bindings
        self._claims = machine.claims
        self._first_key = self._blocks.next_key = first_key
        command_tables: list[Table] = [machine.claims, machine.marks, machine.bindings, *tables]
        self._by_opcode = {opcode: table for table in command_tables for opcode in table.opcodes}
        # Open the only session, by applying a log entry as a real node would.
        opening = [Opcode.OPEN_SESSION, NODE, machine.sessions.next_nonce(NODE)]
        entry = Entry(proposer=PROPOSER, seq=1, answered_below=0, time_ms=0, commands=[opening])
        answers = machine.apply(encode_entry(entry), term=1).answers
        assert answers is not None, "a new ledger admits its first session"
        self.session: int = answers[0]

    def perform(self, operation: Performable[Answer], *, now_ms: int = 0) -> Answer:
        """Apply an operation under this ledger's session at the time `now_ms`, and return its answer."""
        return operation.read(self.command(operation.command(self.session), now_ms=now_ms))

    def claim_of(self, key: int) -> Claim | None:
        """Return the latest claim of a key that has not been executed, or None."""
        return self._claims.get(key)

    def reserve(self, count: int) -> range:
        """Reserve a block of keys.

        Args:
            count: Number of keys, from 1 to 1,048,576.

        Returns:
            The reserved keys.

        Raises:
            CommandRefused: `count` is out of range.
        """
        first = self._blocks.reserve(count)
        return range(first, first + count)

    def high_water(self) -> int:
        """Return the lowest key that has not been reserved."""
        return self._blocks.next_key

    def reserved_keys(self) -> range:
        """Return the keys that have been reserved."""
        return range(self._first_key, self._blocks.next_key)

    def bind(self, value: str, key: int, until_ms: int, *, now_ms: int) -> int:
        """Bind a unique value to a key, unless the value is already bound.

        Args:
            value: The unique value.
            key: A reserved key.
            until_ms: The binding lasts until this time has passed and its key has been executed.
            now_ms: The current time, in milliseconds since the Unix epoch.

        Returns:
            The key that owns the value.

        Raises:
            CommandRefused: The key was never reserved, the value is too long, or the time is out of range.
        """
        winner: int = self._bindings.apply([Opcode.BIND, value, key, until_ms], self._context(now_ms))[0]
        return winner

    def confirm(self, value: str, key: int) -> None:
        """Confirm the binding of a unique value, if it is bound to this key.

        Args:
            value: The unique value.
            key: The key that `bind` returned.
        """
        self._bindings.apply([Opcode.CONFIRM, value, key], self._context(0))

    def binding(self, value: str) -> Binding | None:
        """Return the binding of a unique value as `(key, until_ms, confirmed)`, or `None` if it is not bound.

        Args:
            value: The unique value.
        """
        return self._bindings.get(value)

    def unbind(self, value: str, *, now_ms: int) -> tuple[int, bool]:
        """Free a unique value early, provided that its key has been executed.

        Args:
            value: The unique value.
            now_ms: The current time, in milliseconds since the Unix epoch.

        Returns:
            The key that owns or owned the value (0 if none), and whether the value is now free.
        """
        key, is_free = self._bindings.apply([Opcode.UNBIND, value], self._context(now_ms))
        return key, is_free

    def execute(self, key: int, outcome: Outcome = Outcome.DONE) -> None:
        """Mark a key as executed.

        Args:
            key: The key to mark.
            outcome: The outcome to record. A key keeps its first outcome.
        """
        self._executed.mark(from_ranges([key, key + 1]), outcome)

    def outcome(self, key: int) -> Outcome | None:
        """Return the outcome of a key, or `None` if it has not been executed.

        Args:
            key: The key to look up.
        """
        return self._executed.outcome(key)

    def executed_in(self, keys: KeySet, outcomes: Collection[Outcome] = ()) -> KeySet:
        """Return the executed keys of a set. This takes microseconds even for a million adjacent keys.

        Args:
            keys: The keys to look up.
            outcomes: If any are given, return only the keys with one of these outcomes.
        """
        return self._executed.within(keys, outcomes)

    def tally(self, keys: Sequence[range]) -> tuple[dict[Outcome, int], list[int]]:
        """Count the outcomes of many keys.

        Args:
            keys: Ranges of keys, ascending and not overlapping.

        Returns:
            The number of keys per `Outcome`, and the list of keys that have not been executed.
        """
        return self._executed.tally([bound for part in keys for bound in (part.start, part.stop)])

    def command(self, fields: Sequence[Any], *, now_ms: int) -> Any:
        """Apply a command to the claims, the marks, the bindings or one of the custom tables.

        Args:
            fields: `[opcode, ...]`.
            now_ms: The current time, in milliseconds since the Unix epoch.

        Returns:
            The value that the table's `apply` returned.

        Raises:
            CommandRefused: The table rejected the command.
            KeyError: No table has this opcode.
        """
        return self._by_opcode[fields[0]].apply(list(fields), self._context(now_ms))

    def _context(self, now_ms: int) -> Context:
        return Context(
            proposer=PROPOSER, time_ms=now_ms, sessions=self._sessions, blocks=self._blocks, executed=self._executed
        )
