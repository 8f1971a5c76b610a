"""The raw files of a node's ledger, as `quorate ledger save` fetches them."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerFiles:
    """The list of a node's ledger files.

    Attributes:
        node: The node's peer address.
        is_leader: Whether the node is the leader.
        names: The names of the files.
    """

    node: str
    is_leader: bool
    names: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerChunk:
    """A part of a ledger file.

    Attributes:
        data: The bytes from the requested offset.
        is_last: Whether the file ends with this part.
        is_missing: Whether the file does not exist.
    """

    data: bytes = b""
    is_last: bool = True
    is_missing: bool = False
