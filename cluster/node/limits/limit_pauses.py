"""The replicated table of the named limits that are paused, for a given time or until they are resumed.

A paused limit has no free units (`permits/account.py`). Handlers pause limits too, perhaps after every rejected
request. These pauses are therefore not in `limits_table.py`, where they would displace the operators' changes.

Times are those of the rate clock (`permits/rate_clock.py`), except for `LimitPause.at_ms`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.node.limits.limit_commands import NAME_CHARACTERS_MAX, WHO_CHARACTERS_MAX, Kind, Verb
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.views import ChangeView
from quorate.consensus import CommandRefused, Context
from quorate.executor.internal_api import NAME_RULE, is_limit_name

OPCODE = 82
PREFIX = f"{Kind.LIMIT}:"
FOREVER_MS = 2**53  # the end of a pause that lasts until it is resumed
DURATION_MAX_S = 366 * 86_400
PAUSES_MAX = 1000  # of whole limits, and again of single tenants


class LimitPause(NamedTuple):
    """The pause of `limit:NAME` or `limit:NAME/TENANT`. `who` set its end, at the wall-clock time `at_ms`."""

    subject: str
    until_ms: int
    who: str
    at_ms: int


def is_limit_pause(verb: str, subject: str) -> bool:
    """Return whether an operator's change belongs to this table."""
    return verb in (Verb.PAUSE, Verb.RESUME) and subject.startswith(PREFIX)


def pause(subject: str, for_s: float | None, who: str, now_ms: int) -> list[Any]:
    """Return the command that pauses a limit, unless it is already paused for longer. Raises `CommandRefused`."""
    _check_subject(subject)
    if for_s is not None and not 0 <= for_s <= DURATION_MAX_S:
        raise CommandRefused(f"cannot pause {subject} for {for_s:g} seconds: use 0 seconds to 366 days")
    until_ms = FOREVER_MS if for_s is None else now_ms + math.ceil(1000 * for_s)
    return [OPCODE, "pause", subject, now_ms, until_ms, who[:WHO_CHARACTERS_MAX]]


def resume(subject: str, now_ms: int) -> list[Any]:
    """Return the command that ends the pause of exactly this subject. Raises `CommandRefused`."""
    _check_subject(subject)
    return [OPCODE, "resume", subject, now_ms]


class LimitPauses:
    """Stores the pauses. Each command removes those that have ended. Any thread may read.

    Attributes:
        newest_ms: The time in the last command.
        on_resume: Called on the ledger's thread when a pause may have ended early. It must not block.
    """

    name = "limit_pauses"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self, on_resume: Callable[[], None] = lambda: None) -> None:
        self.is_unused = True
        self.newest_ms = 0
        self.on_resume = on_resume
        self._pauses: dict[str, LimitPause] = {}  # by `_key`; replaced as a whole

    def __len__(self) -> int:
        return len(self._pauses)

    def until_ms(self, name: str, tenant: str, now_ms: int) -> int:
        """Return when the limit `limit:NAME` opens for the tenant with this digest, or 0 if it is open."""
        pauses = self._pauses
        until_ms = max((pauses[key].until_ms for key in (name, f"{name}/{tenant}") if key in pauses), default=0)
        return until_ms if until_ms > now_ms else 0

    def views(self, now_ms: int, wall_ms: int) -> tuple[ChangeView, ...]:
        """Return the pauses that are in force. `wall_ms` is the same moment as `now_ms`."""
        return tuple(
            ChangeView(
                number=0,
                at_ms=at_ms,
                who=who,
                verb=str(Verb.PAUSE),
                subject=subject,
                until_ms=None if until_ms == FOREVER_MS else until_ms - now_ms + wall_ms,
            )
            for subject, until_ms, who, at_ms in self._pauses.values()
            if until_ms > now_ms
        )

    def apply(self, command: list[Any], context: Context) -> None:
        match command:
            case [_, "pause", str(subject), now_ms, until_ms, str(who)] if (
                _is_time(now_ms) and _is_time(until_ms) and len(who) <= WHO_CHARACTERS_MAX
            ):
                _check_subject(subject)
                self._pause(LimitPause(subject, until_ms, who, context.time_ms), now_ms)
            case [_, "resume", str(subject), now_ms] if _is_time(now_ms):
                _check_subject(subject)
                pauses = self._in_force(now_ms)
                pauses.pop(_key(subject), None)
                self._store(pauses, now_ms)
                self.on_resume()
            case _:
                raise CommandRefused("malformed pause of a limit")

    def freeze(self) -> Iterator[bytes]:
        state = self.newest_ms, list(self._pauses.values())
        return (bytes(msgpack.packb(one)) for one in (state,))

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        newest_ms, rows = msgpack.unpackb(pieces[0]) if pieces else (0, [])
        self._store({_key(row[0]): LimitPause(*row) for row in rows}, newest_ms)
        self.is_unused = not pieces
        self.on_resume()

    def _pause(self, new: LimitPause, now_ms: int) -> None:
        pauses, key = self._in_force(now_ms), _key(new.subject)
        if key not in pauses and sum(("/" in other) == ("/" in key) for other in pauses) >= PAUSES_MAX:
            kind = "tenants of named limits" if "/" in key else "named limits"
            raise CommandRefused(f"cannot pause {new.subject}: {PAUSES_MAX} {kind} are paused already; resume one")
        if new.until_ms > (pauses[key].until_ms if key in pauses else now_ms):
            pauses[key] = new
        self._store(pauses, now_ms)

    def _in_force(self, now_ms: int) -> dict[str, LimitPause]:
        return {key: each for key, each in self._pauses.items() if each.until_ms > now_ms}

    def _store(self, pauses: dict[str, LimitPause], now_ms: int) -> None:
        self._pauses, self.newest_ms, self.is_unused = pauses, now_ms, False


def _key(subject: str) -> str:
    """Return the subject with the digest of its tenant, which is all that a dispatcher knows."""
    name, slash, tenant = subject.partition("/")
    return name + slash + tenant_digest(tenant)


def _check_subject(subject: str) -> None:
    if not subject.startswith(PREFIX):
        raise CommandRefused(f"cannot pause {subject[:50]!r} for a given time: use limit:NAME or limit:NAME/TENANT")
    name, slash, tenant = subject.removeprefix(PREFIX).partition("/")
    if not is_limit_name(name):
        raise CommandRefused(f"a limit's name has {NAME_RULE}")
    if slash and not 0 < len(tenant) <= NAME_CHARACTERS_MAX:
        raise CommandRefused(f"a tenant's ID has 1 to {NAME_CHARACTERS_MAX} characters")


def _is_time(value: object) -> bool:
    return type(value) is int and 0 <= value <= FOREVER_MS
