"""The aliases of an in-memory cluster, kept in the node's own table.

A node removes expired aliases gradually, so it may still find one for a while. Here a lookup removes them first, so that
a test cannot depend on that.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.cluster.node.submitting.aliases import (
    AliasRow,
    AliasTable,
    Change,
    alias_commands,
    change_commands,
    to_assign,
)
from quorate.consensus import Context, SingleLedger
from quorate.consensus.ledger.packed.packed_map import shard_of

FIND_OPCODE = 255  # never in the log of a real cluster


class FindingAliasTable(AliasTable):
    """Adds the command `[FIND_OPCODE, alias]`, which sweeps the alias's shard and returns its key."""

    opcodes = (*AliasTable.opcodes, FIND_OPCODE)  # type: ignore[assignment]

    def apply(self, command: list[Any], context: Context) -> Any:
        if command[0] != FIND_OPCODE:
            return super().apply(command, context)
        self._sweep(shard_of(command[1]), context)
        return self.key_of(command[1])


class MemoryAliases:
    """Assigns aliases and looks them up. `ledger` must contain `table` and its `changes`."""

    def __init__(self, ledger: SingleLedger, table: FindingAliasTable, now_ms: Callable[[], int]) -> None:
        self._ledger = ledger
        self._table = table
        self._now_ms = now_ms

    def assign(self, alias: str, key: int, due_ms: int = 0) -> None:
        """Make the alias name this task, which by default is due now."""
        row = to_assign(AliasRow(alias, key, due_ms), self._table.row_of(alias), self._now_ms())
        self._apply(*alias_commands([row]))

    def release(self, alias: str, key: int) -> None:
        """Stop keeping the alias for this dead task, which was discarded."""
        self._apply(*change_commands(Change.RELEASE, [AliasRow(alias, key, 0)]))

    def key_of(self, alias: str) -> int:
        """Return the key of the latest task with this alias, or 0 if there is none or the alias has expired."""
        return int(self._apply([FIND_OPCODE, alias]))

    def _apply(self, command: list[Any]) -> Any:
        return self._ledger.command(command, now_ms=self._now_ms())
