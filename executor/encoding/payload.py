"""Encodes arguments and results as msgpack with extension types. Decoding never runs code from the data.

`encode_arguments` lists the supported types. Those that msgpack lacks (datetime, date, Decimal and UUID) become
extension types. A value of an unsupported type is converted if possible: an `IntEnum` member becomes an int, for
example. Otherwise a `PayloadError` says where the value is, such as `value['items'][3]`.

An argument may contain a *model*: a dataclass or pydantic instance. The model is sent as a map, and the argument is
marked as *typed*, so that the worker rebuilds the model from the handler's annotation.

Workers in other languages must be able to read the msgpack data, so two things are kept out of it: the list of typed
arguments, and the name of each datetime's time zone. A payload that has either starts with a prefix:

    MARKER, zone names and typed arguments, msgpack data
"""

from __future__ import annotations

import uuid
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from typing import Any, NamedTuple

import msgpack

from quorate.executor.encoding.plain_values import equal_value, nearest_value
from quorate.executor.encoding.time_zones import (
    MARKER,
    decode_zones,
    encode_zones,
    in_zone,
    join_zones,
    split_zones,
    zone_name,
)
from quorate.executor.errors import PayloadError, ValueLost
from quorate.executor.typed_values.flattening import contains_model, flatten

PAYLOAD_BYTES_MAX = 900_000
DEPTH_MAX = 100
READ_WHOLE_BYTES = 1000  # `call_shape` decodes arguments up to this size; above it, skipping values is faster
WHY_CHARS_MAX = 500  # the maximum length of the reason in an `encode_lost` placeholder
_EXT_DATETIME, _EXT_DECIMAL, _EXT_UUID, _EXT_DATE, _EXT_LOST = 1, 2, 3, 4, 5
_EXT_FIRST_BYTES = {0xC7, 0xC8, 0xC9, 0xD4, 0xD5, 0xD6, 0xD7, 0xD8}  # a msgpack extension starts with one
_ONLY_STR = frozenset({str})
_PLAIN = frozenset({type(None), bool, float, bytes})  # every value of these types can be encoded


def _check_types(value: object, path: str, depth: int) -> None:
    """Raise `PayloadError` for the first part of `value` that cannot be encoded. `path` names `value` in the error."""
    kind = type(value)
    if kind in _PLAIN or kind is Decimal or kind is uuid.UUID or kind is date:
        return
    if isinstance(value, int) and kind is int:
        if not -(2**63) <= value < 2**64:
            raise PayloadError(f"{path}: the int has more than 64 bits; send it as str or Decimal")
    elif isinstance(value, str) and kind is str:
        try:
            value.encode()
        except UnicodeEncodeError as error:
            raise PayloadError(f"{path}: the str is not valid Unicode ({error.reason}); send bytes") from None
    elif isinstance(value, datetime) and kind is datetime:
        if value.utcoffset() is None:
            raise PayloadError(f"{path}: the datetime has no time zone; set one, such as tzinfo=timezone.utc")
    elif depth >= DEPTH_MAX:
        raise PayloadError(f"{path[:200]}: nested deeper than {DEPTH_MAX} (or it contains itself); flatten it")
    elif isinstance(value, list | tuple) and kind in (list, tuple):
        for index, item in enumerate(value):
            if type(item) not in _PLAIN:
                _check_types(item, f"{path}[{index}]", depth + 1)
    elif isinstance(value, dict) and kind is dict:
        for name, item in value.items():
            if type(name) not in (str, int):
                raise PayloadError(f"{path}: a dict key is a {type(name).__name__}; use str or int keys")
            _check_types(name, f"{path} key {name!r}", depth + 1)
            # Shorten a long key, because the path is copied for every value below it.
            _check_types(item, f"{path}[{name!r:.100}]", depth + 1)
    else:
        raise PayloadError(f"{path}: a {kind.__module__}.{kind.__qualname__} cannot be sent; convert it first")


def _to_ext(zones: list[str], value: object) -> msgpack.ExtType:
    """Encode a value as a msgpack extension type. For a datetime, also append its zone's name to `zones`."""
    if isinstance(value, datetime):
        zones.append(zone_name(value))
        return msgpack.ExtType(_EXT_DATETIME, value.isoformat().encode())
    if isinstance(value, Decimal):
        return msgpack.ExtType(_EXT_DECIMAL, str(value).encode())
    if isinstance(value, uuid.UUID):
        return msgpack.ExtType(_EXT_UUID, value.bytes)
    if isinstance(value, date):
        return msgpack.ExtType(_EXT_DATE, value.isoformat().encode())
    raise PayloadError(f"a {type(value).__qualname__} cannot be sent; convert it first")


def _from_ext(code: int, data: bytes) -> object:
    if code == _EXT_DATETIME:
        return datetime.fromisoformat(data.decode())
    if code == _EXT_DECIMAL:
        return Decimal(data.decode())
    if code == _EXT_UUID:
        return uuid.UUID(bytes=data)
    if code == _EXT_DATE:
        return date.fromisoformat(data.decode())
    if code == _EXT_LOST:
        raise ValueLost(data.decode(errors="replace"))
    raise PayloadError(
        f"unknown extension type {code} in a payload; check whether the sender runs a newer version of Quorate"
    )


def _from_ext_with_zone(zones: Iterator[str], code: int, data: bytes) -> object:
    """Decode an extension type. Each datetime takes the next name from `zones`."""
    value = _from_ext(code, data)
    return in_zone(value, next(zones, "")) if isinstance(value, datetime) else value


def _encode(value: object, path: str, typed: Sequence[int | str] = ()) -> bytes:
    """Encode a value. Raises `PayloadError` if it is too large; the caller has checked its types."""
    zones: list[str] = []
    data = msgpack.packb(value, default=partial(_to_ext, zones))
    if zones or typed:
        prefix = encode_zones(zones, typed)
        data = join_zones(data, prefix)
    return _check_size(data, path)


def _check_size(data: bytes, path: str) -> bytes:
    if len(data) > PAYLOAD_BYTES_MAX:
        raise PayloadError(
            f"{path}: the encoded size is {len(data)} bytes, but the limit is {PAYLOAD_BYTES_MAX}; store the data "
            "elsewhere and send a reference to it"
        )
    return data


def _decode(data: bytes) -> tuple[Any, Collection[int | str]]:
    """Return the value, and the positions and names of its typed arguments."""
    if len(data) > PAYLOAD_BYTES_MAX:
        raise PayloadError(f"a payload of {len(data)} bytes exceeds the limit of {PAYLOAD_BYTES_MAX}")
    try:
        if data[:1] != MARKER:
            return msgpack.unpackb(data, ext_hook=_from_ext, strict_map_key=False), ()
        data, prefix = split_zones(data)
        zones, typed = decode_zones(prefix)
        return msgpack.unpackb(data, ext_hook=partial(_from_ext_with_zone, zones), strict_map_key=False), typed
    except PayloadError:
        raise
    except (ValueError, TypeError, ArithmeticError, RecursionError, msgpack.UnpackException) as error:
        raise PayloadError(f"a payload of {len(data)} bytes cannot be decoded: {error!r}") from None


class Encoded(bytes):
    """A value that is already encoded, as returned by handlers that are not written in Python."""


def encode_value(value: object) -> bytes:
    """Encode a return value as MessagePack.

    Besides the types that `encode_arguments` accepts, this function converts sets, paths, enums, dataclasses, pydantic
    models, `timedelta` and `time` to plain values.

    Args:
        value: The value.

    Returns:
        The encoded value, at most `PAYLOAD_BYTES_MAX` (900,000) bytes long.

    Raises:
        PayloadError: The value contains an unsupported type, is nested more than 100 levels deep, or is too large.
    """
    if type(value) is Encoded:
        return _check_size(value, "value")
    try:
        _check_types(value, "value", 0)
    except PayloadError:
        value = nearest_value(value)
        _check_types(value, "value", 0)
    return _encode(value, "value")


def encode_lost(why: str) -> bytes:
    """Return a placeholder for a return value that cannot be encoded. Decoding it raises `ValueLost(why)`.

    The task needs a result all the same, because its handler has already had its effect.
    """
    reason = why[:WHY_CHARS_MAX].encode("utf-8", "replace")
    return bytes(msgpack.packb(msgpack.ExtType(_EXT_LOST, reason)))


def decode_value(data: bytes) -> Any:
    """Decode a return value, such as `Outcome.result`. Decoding never runs code from the data.

    Args:
        data: The result of `encode_value`.

    Returns:
        The value. Tuples are returned as lists.

    Raises:
        PayloadError: The data is malformed or too large, it names an unknown time zone, or it records that the
            handler's return value could not be encoded.
    """
    return _decode(data)[0]


def lost_value(data: bytes) -> str | None:
    """Return the reason that was passed to `encode_lost`, or `None` if `data` is an ordinary value."""
    if not data or data[0] not in _EXT_FIRST_BYTES:
        return None
    try:
        _decode(data)
    except ValueLost as lost:
        return str(lost)
    return None


def encode_arguments(args: Sequence[object], kwargs: Mapping[str, object]) -> bytes:
    """Encode the arguments of a call as MessagePack, for `Task.arguments`.

    The supported types are `None`, `bool`, 64-bit `int`, `float`, `str`, `bytes`, `list`, `tuple`, `dict` with `str` or
    `int` keys, `datetime` with a time zone, `date`, `Decimal` and `UUID`. A value that equals one of these, such as an
    `IntEnum` member, is converted. A dataclass or pydantic model is encoded as a map of its fields, from which a worker
    rebuilds the type that the handler's annotation names.

    Args:
        args: Positional arguments.
        kwargs: Keyword arguments.

    Returns:
        The encoded arguments, at most `PAYLOAD_BYTES_MAX` (900,000) bytes long.

    Raises:
        PayloadError: An argument contains an unsupported type or is nested too deeply, or the arguments are too large.
    """
    # Most calls contain only supported types, and are encoded as they are. Others are converted below.
    call = [list(args), dict(kwargs)]
    try:
        _check_types(call, "arguments", 0)
    except PayloadError:
        pass
    else:
        return _encode(call, "arguments")
    typed: list[int | str] = []

    def convert(position_or_name: int | str, value: object) -> object:
        """Convert one argument, and add it to `typed` if it contained a model."""
        if not contains_model(value):
            return equal_value(value)
        typed.append(position_or_name)
        return flatten(value)

    names: Any = equal_value(dict.fromkeys(kwargs))  # converts any keyword that is a subclass of str to a str
    named = {name: convert(name, value) for name, value in zip(names, kwargs.values(), strict=True)}
    positional = [convert(position, value) for position, value in enumerate(args)]
    call = [positional, named]
    _check_types(call, "arguments", 0)
    return _encode(call, "arguments", typed)


def with_keyword(arguments: bytes, name: str, value: object) -> bytes:
    """Return encoded arguments with one more keyword argument, which must be a plain value. Raises `PayloadError`."""
    args, kwargs, typed = decode_call(arguments)
    call = [args, {**kwargs, name: value}]
    _check_types(call, "arguments", 0)
    return _encode(call, "arguments", sorted((one for one in typed if one != name), key=repr))


def decode_arguments(data: bytes) -> tuple[list[Any], dict[str, Any]]:
    """Decode the arguments of a call. Decoding never runs code from the data.

    Args:
        data: The result of `encode_arguments`.

    Returns:
        The positional arguments and the keyword arguments. Tuples are returned as lists, and dataclasses and pydantic
        models as dicts.

    Raises:
        PayloadError: The data is not valid encoded arguments, is too large, or names an unknown time zone.
    """
    args, kwargs, _ = decode_call(data)
    return args, kwargs


def decode_call(data: bytes) -> tuple[list[Any], dict[str, Any], Collection[int | str]]:
    """Like `decode_arguments`, but also return the positions and names of the arguments that contained a model."""
    value, typed = _decode(data)
    # A `match` statement would cost 2 us, and this code runs for every task.
    if type(value) is list and len(value) == 2:
        args, kwargs = value
        if type(args) is list and type(kwargs) is dict and (not kwargs or {type(name) for name in kwargs} == _ONLY_STR):
            return args, kwargs, typed
    raise PayloadError("the bytes are not encoded arguments; create them with encode_arguments(args, kwargs)")


class CallShape(NamedTuple):
    """The number of positional arguments in a call, and the names of its keyword arguments."""

    positional: int
    names: tuple[str, ...]


_NO_ARGUMENTS = encode_arguments((), {})
_EMPTY_SHAPE = CallShape(0, ())


def call_shape(arguments: bytes) -> CallShape | None:
    """Return the shape of encoded arguments, or `None` unless they are exactly one msgpack `[array, {str: value}]`."""
    if arguments == _NO_ARGUMENTS:
        return _EMPTY_SHAPE
    arguments, _prefix = split_zones(arguments)
    if len(arguments) > READ_WHOLE_BYTES:
        return _long_call_shape(arguments)
    try:
        args, kwargs = msgpack.unpackb(arguments, strict_map_key=False)
        is_call = type(args) is list and type(kwargs) is dict and _ONLY_STR.issuperset(map(type, kwargs))
        return CallShape(len(args), tuple(kwargs)) if is_call else None
    except (ValueError, TypeError, RecursionError, msgpack.UnpackException):
        return None


def _long_call_shape(arguments: bytes) -> CallShape | None:
    """Read the shape of large arguments without decoding their values."""
    try:
        reader = msgpack.Unpacker(max_buffer_size=len(arguments), strict_map_key=False)
        reader.feed(arguments)
        if reader.read_array_header() != 2:
            return None
        positional = reader.read_array_header()
        for _ in range(positional):
            reader.skip()
        names: list[str] = []
        for _ in range(reader.read_map_header()):
            names.append(reader.unpack())
            reader.skip()
        is_call = reader.tell() == len(arguments) and _ONLY_STR.issuperset(map(type, names))
        return CallShape(positional, tuple(names)) if is_call else None
    except (ValueError, TypeError, RecursionError, msgpack.UnpackException):
        return None
