"""The names by which operators refer to a task: its key, its alias, or the UUID form of its key.

The imitation of Celery gave applications that form up to format 7, and they have stored it. It is a version 8 UUID,
which leaves 30 hex digits free. The last 16 are the key, and the first 14 are a salt that the submitter drew.
"""

from __future__ import annotations

import re

_NO_SALT = int.from_bytes(b"quorate")
# The first three groups are the salt, and the last three are the key. The two 8s are the UUID's version and variant.
_UUID = re.compile(
    r"([0-9a-f]{8})-?([0-9a-f]{4})-?8([0-9a-f]{2})([0-7])-?8([0-9a-f]{3})-?([0-9a-f]{12})", re.IGNORECASE
)


def uuid_of(key: int, salt: int | None = None) -> str:
    """Return the UUID form of a task key."""
    digits = f"{_NO_SALT if salt is None else salt:014x}{key:016x}"
    return f"{digits[:8]}-{digits[8:12]}-8{digits[12:15]}-8{digits[15:18]}-{digits[18:]}"


def parse_key(text: str) -> int | None:
    """Return the key that `text` names in decimal or in UUID form, or None if it names no key."""
    if found := _UUID.fullmatch(text):
        return int("".join(found.groups()[3:]), 16) or None
    is_number = text.isascii() and text.isdecimal() and len(text) <= 20
    return int(text) if is_number and 0 < int(text) < 1 << 63 else None


class Alias(str):
    """The `alias` option of a task, where a key would do as well."""


def key_or_alias(text: str) -> int | Alias:
    """Read an operator's name for a task. An alias that looks like a key needs the prefix `alias:`."""
    return parse_key(text) or Alias(text.removeprefix("alias:"))


def unknown_task(alias: str) -> str:
    """Return the error message for a text that names no task."""
    return f"{alias[:60]!r} is not a task key, which is a positive integer, nor the alias or Celery ID of a recent task"
