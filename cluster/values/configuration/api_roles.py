"""The roles of API tokens. `rpc/operator_calls.py` has the role that each call requires.

The token file has one line per token: ROLE NAME TOKEN. Each role includes the lower ones. NAME appears in the log.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import IntEnum

from quorate.cluster.values.errors import SettingsError

TOKEN_CHARS_MIN = 16


class Role(IntEnum):
    """What a token permits."""

    READ = 1
    SUBMIT = 2
    WORKER = 3
    OPERATE = 4


@dataclass(frozen=True, slots=True)
class Caller:
    """One line of the token file."""

    name: str
    role: Role
    token: str = field(repr=False)


def caller_of(token: str, callers: Iterable[Caller]) -> Caller | None:
    """Return the caller that has this token, or None. Tokens are compared in constant time."""
    found = [one for one in callers if hmac.compare_digest(one.token.encode(), token.encode())]
    return found[0] if found else None


def read_callers(text: str, where: str) -> tuple[Caller, ...]:
    """Parse a token file. Raises `SettingsError`, which names the invalid line but never includes a token."""
    callers, lines = [], dict[str, int]()
    for number, line in enumerate(text.splitlines(), 1):
        words = line.split()
        if not words or words[0].startswith("#"):
            continue
        roles = {role.name.lower(): role for role in Role}
        if len(words) != 3 or words[0].lower() not in roles:
            raise SettingsError(
                f"{where}, line {number}: expected ROLE NAME TOKEN, with {', '.join(roles)} as the role"
            )
        role, name, token = words
        if len(token) < TOKEN_CHARS_MIN or not token.isascii():
            raise SettingsError(
                f"{where}, line {number}: the token of {name} is too short or not ASCII: use {TOKEN_CHARS_MIN} or more "
                "ASCII characters, for example from `openssl rand -hex 32`"
            )
        if (first := lines.setdefault(token, number)) != number:
            raise SettingsError(f"{where}, line {number}: {name} has the token of line {first}: give each line its own")
        callers.append(Caller(name, roles[role.lower()], token))
    if not callers:
        raise SettingsError(f"{where} has no token, so no client could call this node: add a line ROLE NAME TOKEN")
    return tuple(callers)
