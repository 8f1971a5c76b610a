"""The founding record, which distinguishes a Raft group from every other group with the same name and addresses.

The record is committed through the log and included in snapshots. The log entry has the kind of an entry without
effect, and a snapshot has the record in a spare field of its file header. Formats before 6 have no record.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgpack

_ENTRY_PREFIX = b"\x01\x01"  # the kind of a leader's first entry, and the byte that requests an immediate flush


@dataclass(frozen=True, slots=True)
class Founding:
    """A group's random identity, and its voters at the time when the identity was chosen."""

    identity: str
    founders: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.identity} (founded by {', '.join(self.founders)})"

    def plain(self) -> list[Any]:
        """Return the record as plain data for a file or a message."""
        return [self.identity, list(self.founders)]

    def entry(self) -> bytes:
        """Return the command of the log entry that commits the record."""
        return _ENTRY_PREFIX + bytes(msgpack.packb(self.plain()))


def founding_from(plain: Any) -> Founding | None:
    """Decode the result of `Founding.plain`. Return `None` for any other value."""
    match plain:
        case [str(identity), list(founders)] if all(type(founder) is str for founder in founders):
            return Founding(identity, tuple(founders))
        case _:
            return None


def founding_in(command: bytes) -> Founding | None:
    """Return the record in a log entry's command, or `None` if the command is malformed or of another kind."""
    if not command.startswith(_ENTRY_PREFIX):
        return None
    try:
        return founding_from(msgpack.unpackb(command[len(_ENTRY_PREFIX) :]))
    except (ValueError, TypeError, msgpack.UnpackException):
        return None
