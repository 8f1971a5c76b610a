"""The table that divides cluster-wide totals, such as a handler's concurrency limit, among the sessions.

A session states how much it wants to *hold*, and how much it could use (*wanted*). It gets no more than is free, so in
any order of requests the open sessions together never acquire more than the total. A session gives back by asking to
hold less, and a closed session holds nothing.

Each request includes the total. After the total is lowered, no session gets more until enough has been given back.
Fairness is up to the callers, which compare their `wanted` amounts.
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
    """The shares of each total. Each total has a name. Any thread may call `of`.

    The table is left out of snapshots until it is first used, as in format 1, which does not have it.
    """

    name = "shares"
    version = 1
    opcodes = (Opcode.SHARE,)

    def __init__(self, sessions: Sessions) -> None:
        self._sessions = sessions
        # The shares by the total's name, and then by session. The inner dicts are replaced, never mutated.
        self._names: dict[str, dict[int, Share]] = {}

    def __len__(self) -> int:
        return len(self._names)

    def of(self, name: str) -> Mapping[int, Share]:
        """Return the shares of a total by open session, or an empty mapping for an unknown name."""
        return self._of_open_sessions(self._names.get(name, {}))

    @property
    def is_unused(self) -> bool:
        return not self

    def apply(self, command: list[Any], context: Context) -> Any:
        """Apply a `SHARE` command and return the amount that the session now holds of each total."""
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
        """Record a session's request to hold `hold` of a total, and return the amount that it now holds."""
        shares = self._of_open_sessions(self._names.get(name, {}))
        held = shares.pop(session, Share(0, 0)).held
        available = total - sum(other.held for other in shares.values())
        # Giving back always succeeds. A request for more gets what is available, but never loses what it holds.
        held = hold if hold <= held else max(held, min(hold, available))
        if held or wanted:
            shares[session] = Share(held, wanted)
        self._names[name] = shares
        return held

    def _of_open_sessions(self, shares: Mapping[int, Share]) -> dict[int, Share]:
        """Return a copy of `shares` without those of closed sessions."""
        return {session: share for session, share in shares.items() if self._sessions.open(session)}

    def _forget_unused(self) -> None:
        self._names = {name: shares for name, shares in self._names.items() if self._of_open_sessions(shares)}

    def freeze(self) -> Iterator[bytes]:
        """Capture the state for a snapshot. Return a generator of one item, so that it is serialized only later."""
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
            return 0 < len(name) <= NAME_CHARACTERS_MAX and all(
                0 <= amount <= TOTAL_MAX for amount in (total, hold, wanted)
            )
        case _:
            return False
