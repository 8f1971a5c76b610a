"""Shares of a total: how much of it each session may use now, such as the runs of a handler in a whole cluster.

A session says how much it wants to *hold*, and how much it could use (*wanted*). It gets what is free: what all open sessions hold is never
more than the total, whoever asks in whatever order. It gives back by holding less, and a closed session holds nothing. The total comes with
each question; after it was lowered nobody gets more until enough was given back. What is fair the askers find out by what others want.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgpack

from quorate.consensus.ledger.commands import CommandRefused, Opcode
from quorate.consensus.ledger.sessions import Sessions
from quorate.consensus.ledger.table import Context

NAMES_MAX = 1000
NAME_CHARACTERS_MAX = 250
TOTAL_MAX = 1 << 40


class Share(NamedTuple):
    """One session's part of a cluster-wide total.

    Attributes:
        held: The amount that the session holds.
        wanted: The amount that the session could use.
    """

    held: int
    wanted: int


class Shares:
    """`of` may be asked by any thread. A part of snapshots only when something was ever shared: version 0.1 does not know it."""

    name = "shares"
    version = 1
    opcodes = (Opcode.SHARE,)

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions
        self._names: dict[str, dict[int, Share]] = {}  # inner ones are replaced, never changed

    def __len__(self) -> int:
        return len(self._names)

    def of(self, name: str) -> Mapping[int, Share]:
        """By open session; of one that is not there nothing."""
        return self._open(self._names.get(name, {}))

    @property
    def is_unused(self) -> bool:
        return not self

    def apply(self, command: list[Any], context: Context) -> Any:
        """-> what this session holds of each."""
        match command:
            case [Opcode.SHARE, int(session), list(rows)] if all(map(_is_row, rows)):
                self._sessions.require_open(session)
            case _:
                raise CommandRefused(
                    f"malformed share: a name of 1 to {NAME_CHARACTERS_MAX} characters and three numbers"
                )
        if len(self._names.keys() | {name for name, *_ in rows}) > NAMES_MAX:
            self._forget_unused()
            if len(self._names.keys() | {name for name, *_ in rows}) > NAMES_MAX:
                raise CommandRefused(f"{NAMES_MAX} totals are shared already")
        return [self._share(name, session, total, hold, wanted) for name, total, hold, wanted in rows]

    def _share(self, name: str, session: int, total: int, hold: int, wanted: int) -> int:
        shares = self._open(self._names.get(name, {}))
        held = shares.pop(session, Share(0, 0)).held
        free = total - sum(other.held for other in shares.values())
        held = hold if hold <= held else max(held, min(hold, free))
        if held or wanted:
            shares[session] = Share(held, wanted)
        self._names[name] = shares
        return held

    def _open(self, shares: Mapping[int, Share]) -> dict[int, Share]:
        return {session: share for session, share in shares.items() if self._sessions.open(session)}

    def _forget_unused(self) -> None:
        self._names = {name: shares for name, shares in self._names.items() if self._open(shares)}

    def freeze(self) -> Iterator[bytes]:
        names = dict(self._names)
        return (bytes(msgpack.packb(part)) for part in (names,))

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        names = msgpack.unpackb(pieces[0], strict_map_key=False) if pieces else {}
        self._names = {
            name: {session: Share(*share) for session, share in shares.items()} for name, shares in names.items()
        }


def _is_row(row: Any) -> bool:
    match row:
        case [str(name), int(total), int(hold), int(wanted)]:
            return 0 < len(name) <= NAME_CHARACTERS_MAX and all(0 <= one <= TOTAL_MAX for one in (total, hold, wanted))
        case _:
            return False
