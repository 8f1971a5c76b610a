"""The interface through which another package adds its own replicated table to the ledger.

The ledger's built-in tables track the nodes' sessions, issue keys, and record which keys have been executed.

A table changes only through commands. It uses no clock, randomness or I/O, so that all nodes agree, and it reaches the
built-in tables through the `Context`. It validates a command completely before it changes anything.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from quorate.consensus.ledger.blocks import Blocks
from quorate.consensus.ledger.commands import Origin
from quorate.consensus.ledger.executed import Executed
from quorate.consensus.ledger.sessions import Sessions


@dataclass(frozen=True, slots=True, kw_only=True)
class Context(Origin):
    """The origin of a command and the ledger's built-in tables, as passed to `Table.apply`.

    Attributes:
        proposer: A random number that identifies the process that proposed the command.
        time_ms: The proposer's wall clock, in milliseconds since the Unix epoch. It is the same on every replica but
            may be inaccurate.
        sessions: The table of sessions.
        blocks: The table that issues keys.
        executed: The set of executed keys.
        machine: Applies a command in a context.
    """

    sessions: Sessions
    blocks: Blocks
    executed: Executed
    machine: Callable[[Any, Context], Any] | None = None

    def apply(self, command: list[Any]) -> Any:
        """Apply a command that is nested in the current one, and return its answer or refusal. For internal use."""
        assert self.machine is not None, "only a ledger applies nested commands"
        return self.machine(command, self)


class Table(Protocol):
    """The protocol for custom state that `KeyService` replicates along with the ledger.

    A table must be deterministic so that all members agree: it changes only in `apply` and `load`, and uses no clock,
    randomness or I/O.

    Optional attributes support rolling upgrades. While `is_unused` is true, the table is left out of snapshots, so
    that a version without the table can still read them. `snapshot_version` is written instead of `version`, for as
    long as the state fits an older format. `protocol_min` is the oldest version of the node-to-node
    protocol that the table allows. When it increases, peers that speak only older versions are disconnected and
    refused; see `KeyService.peer_protocols`.
    """

    @property
    def name(self) -> str:
        """The table's name in snapshots. It must be unique and contain no dot."""
        ...

    @property
    def version(self) -> int:
        """The version of the table's snapshot format, starting at 1."""
        ...

    @property
    def opcodes(self) -> Collection[int]:
        """The opcodes that this table handles, from `FIRST_FOREIGN_OPCODE` up. No other table may use them."""
        ...

    def apply(self, command: list[Any], context: Context) -> Any:
        """Apply a committed command. This runs on every member, in log order.

        Args:
            command: `[opcode, ...]`, as passed to `KeyService.command`.
            context: The command's origin and the built-in tables.

        Returns:
            The answer for the caller, as plain msgpack data with lists instead of tuples.

        Raises:
            CommandRefused: The command is invalid. Raise it before changing any state, and raise nothing else.
        """
        ...

    def freeze(self) -> Iterator[bytes]:
        """Capture the current state for a snapshot.

        Another thread may consume the iterator while later commands are applied, so the captured state must not be
        changed in place afterwards. This call, each piece, and the first change after it must each take at most a few
        milliseconds.

        Returns:
            An iterator over the pieces of the serialized state.
        """
        ...

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        """Replace the state with that of a snapshot.

        Args:
            pieces: The pieces that `freeze` produced.
            version: The table version that wrote them, which may be older than the current one. Version 0, with no
                pieces, means that the snapshot predates the table.

        Raises:
            ValueError: The pieces cannot be read.
        """
        ...
