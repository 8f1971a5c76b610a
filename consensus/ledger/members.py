"""The ledger's table of the Raft group's voting members, as of the last applied change.

The leader validates a change against the current members before it appends it to the log, so this table checks only the
format.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgpack

from quorate.consensus.ledger.commands import CommandRefused, Opcode
from quorate.consensus.ledger.sessions import NODE_CHARACTERS_MAX
from quorate.consensus.ledger.table import Context

MEMBERS_MAX = 31


class Members:
    """The sorted members in `voters`, which any thread may read. It is empty until the first membership change."""

    name = "members"
    version = 1
    opcodes = (Opcode.GROUP,)

    def __init__(self) -> None:
        self.voters: tuple[str, ...] = ()

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [Opcode.GROUP, list(before), list(after)] if _is_group(before) and _is_group(after):
                self.voters = tuple(after)
                return after
            case _:
                raise CommandRefused(f"a group is 1 to {MEMBERS_MAX} different node names, sorted")

    def freeze(self) -> Iterator[bytes]:
        """Serialize the members for a snapshot."""
        return iter([bytes(msgpack.packb(self.voters))])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        [piece] = pieces
        self.voters = tuple(msgpack.unpackb(piece))


def _is_group(nodes: list[Any]) -> bool:
    return (
        1 <= len(nodes) <= MEMBERS_MAX
        and all(isinstance(node, str) and 0 < len(node) <= NODE_CHARACTERS_MAX for node in nodes)
        and nodes == sorted(set(nodes))
    )
