"""Describes a task's arguments in one short line without secrets, such as `4711, to='ann', password=***`.

Lists of tasks show this line, the history stores it, and searches look in it. `hidden` has the handler's hidden
arguments, as `executor/handlers/hidden_arguments.py` defines them.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

from msgspec import DecodeError
from msgspec.msgpack import Decoder

from quorate.cluster.values.task import CELERY_MESSAGE
from quorate.executor import Handler, PayloadError, decode_arguments
from quorate.executor.internal_api import ALL_ARGUMENTS, SECRET_NAME, SECRET_STEMS, is_secret_name, secret_positions

TEXT_CHARACTERS_MAX = 400
PLAIN_BYTES_MAX = 300  # longer arguments rarely fit without shortening
MASK = "***"
UNREADABLE = "(unreadable)"
# In a text, the value after a secret name and `=` or `:`. If its end is not evident, the rest of the line is masked.
_ASSIGNED = re.compile(
    rf"""((?:{SECRET_NAME})[\w.-]{{0,40}}+\\?["']?\s{{0,9}}+[:=]\s*+)"""
    r"""(?:b?'(?:\\.|[^'])*+'?|b?"(?:\\.|[^"])*+"?|(?:-----|[\w.]*+[\[{(<\\]).*|\w[^\s,&]*+(?=[,&]\s?['"]?\w+['"]?[:=])|[^\n]+)""",
    re.IGNORECASE | re.DOTALL,
)
# The `@` after a long password can lie beyond the part of a text that is examined.
_URL_PASSWORD = re.compile(r"(://[^\s/:@]{0,200}+:)(?:\S{1,200}(?=@)|(?!\d{1,5}[/?#])[^\s@]{200,}+)")
_HEADER = re.compile(r"((?:cookie|authorization): *+)\w[^\n]*+", re.IGNORECASE)  # its value has `,` and `&` in it
_PRIVATE_KEY = re.compile(r"(-----BEGIN [A-Z ]{0,30}PRIVATE KEY).*", re.DOTALL)
_NEEDS_CARE = re.compile(f"{SECRET_NAME}|token|://|{CELERY_MESSAGE}".encode())
_STEMS = (*SECRET_STEMS, b"://", CELERY_MESSAGE.encode())  # a faster test for `_NEEDS_CARE`


class _Limits(NamedTuple):
    """The most characters of a string, items of a list, fields of a map and levels of nesting that are shown."""

    characters: int
    items: int
    fields: int
    depth: int


# The first that fits is used, so that a long value does not displace the short ones after it.
_LIMITS = (
    _Limits(300, 140, 60, 200),
    _Limits(150, 20, 60, 6),
    _Limits(80, 10, 40, 4),
    _Limits(40, 3, 30, 3),
    _Limits(20, 1, 20, 1),
)


def _refuse_extension(code: int, data: memoryview) -> None:
    raise DecodeError


_decode_plain = Decoder(tuple[list[Any], dict[str, Any]], ext_hook=_refuse_extension).decode


def hidden_by(declared: Handler | None) -> frozenset[str]:
    """Return a handler's hidden arguments. One in another language, or of 0.7, declares only its parameters."""
    return frozenset() if declared is None else secret_positions(declared.parameters).union(declared.hidden)


def arguments_texts(arguments: Sequence[bytes], hidden: Collection[str] = ()) -> list[str]:
    """Return `arguments_text` of each. If all are short and plainly have no secret, this is ten times as fast."""
    if not hidden and max(map(len, arguments)) <= PLAIN_BYTES_MAX:
        lowered = b"".join(arguments).lower()
        if not (any(map(lowered.__contains__, _STEMS)) and _NEEDS_CARE.search(lowered)):
            with suppress(DecodeError, TypeError, ValueError, OverflowError):
                calls = map(_decode_plain, arguments)
                texts = [_plain_call(args, kwargs) if kwargs else repr(args)[1:-1] for args, kwargs in calls]
                if max(map(len, texts)) <= TEXT_CHARACTERS_MAX:
                    return texts
    return [arguments_text(each, hidden) for each in arguments]


def _plain_call(args: list[Any], kwargs: dict[str, Any]) -> str:
    return ", ".join([*map(repr, args), *[f"{name}={value!r}" for name, value in kwargs.items()]])


def arguments_text(arguments: bytes, hidden: Collection[str] = ()) -> str:
    """Describe encoded arguments."""
    if ALL_ARGUMENTS in hidden:
        return MASK
    try:
        args, kwargs = decode_arguments(arguments)
    except PayloadError:
        return UNREADABLE
    if CELERY_MESSAGE in kwargs:
        return _cut(_celery_text(args), TEXT_CHARACTERS_MAX)
    for limits in _LIMITS:
        if len(text := _Writer(hidden, limits).call(args, kwargs)) <= TEXT_CHARACTERS_MAX:
            break
    return _cut(text, TEXT_CHARACTERS_MAX)


def _celery_text(reprs: list[Any]) -> str:
    """Join a message's `argsrepr` and `kwargsrepr`. Neither may displace the other."""
    texts = [_masked(str(text)) for text in reprs if text not in ("", "()", "[]", "{}")]
    is_short = sum(map(len, texts)) < TEXT_CHARACTERS_MAX
    return " ".join(texts if is_short else [_cut(text, TEXT_CHARACTERS_MAX // len(texts) - 1) for text in texts])


class _Writer:
    """Writes values as `repr` does, within limits. Once the text is too long in any case, it skips further values."""

    def __init__(self, hidden: Collection[str], limits: _Limits) -> None:
        self._hidden = hidden
        self._limits = limits
        self._characters_left = TEXT_CHARACTERS_MAX

    def call(self, args: list[Any], kwargs: dict[str, Any]) -> str:
        shown = islice(enumerate(args), TEXT_CHARACTERS_MAX), islice(kwargs.items(), TEXT_CHARACTERS_MAX)
        positional = [MASK if str(at) in self._hidden else self._value(value, 0) for at, value in shown[0]]
        return ", ".join([*positional, *(f"{name}={self._field(name, value, 0)}" for name, value in shown[1])])

    def _field(self, name: object, value: object, depth: int) -> str:
        is_secret = name in self._hidden or is_secret_name(str(name))
        return MASK if is_secret else self._value(value, depth)

    def _value(self, value: object, depth: int) -> str:
        is_nested = isinstance(value, list | dict)
        if self._characters_left < 0 or (is_nested and value and depth >= self._limits.depth):
            return "..."
        self._characters_left -= 1
        text = self._text(value, depth)
        self._characters_left -= 0 if is_nested else len(text)
        return text

    def _text(self, value: object, depth: int) -> str:
        limits = self._limits
        match value:
            case str():  # mask first, because a cut can remove the end by which a secret is recognized
                return repr(_cut(_masked(value[: limits.characters + 400]), limits.characters))
            case bytes():
                return _masked(repr(value)) if len(value) <= limits.characters else f"<{len(value)} bytes>"
            case [str() | bytes() as name, _] if len(name) <= 40 and is_secret_name(
                str(name)
            ):  # such as an HTTP header
                return f"[{name!r}, {MASK}]"
            case list():
                items = [self._value(item, depth + 1) for item in value[: limits.items]]
                return f"[{_joined(items, len(value))}]"
            case dict():
                shown = islice(value.items(), limits.fields)
                fields = [f"{self._value(name, 0)}: {self._field(name, each, depth + 1)}" for name, each in shown]
                return f"{{{_joined(fields, len(value))}}}"
        return str(value)


def _joined(parts: list[str], count: int) -> str:
    return ", ".join(parts if len(parts) == count else [*parts, "..."])


def _masked(text: str) -> str:
    """Mask the secrets that a text names itself, as a URL, a header or JSON does."""
    if not any(map(text.encode(errors="replace").lower().__contains__, _STEMS)):
        return text
    for secret in (_PRIVATE_KEY, _HEADER, _ASSIGNED, _URL_PASSWORD):
        text = secret.sub(rf"\1{MASK}", text)
    return text


def _cut(text: str, characters_max: int) -> str:
    return text if len(text) <= characters_max else text[: characters_max - 3] + "..."
