"""Encodes arguments and results as msgpack with extension types. Decoding never runs code from the data.

`encode_arguments` lists the supported types. Those that msgpack lacks (datetime, date, Decimal and UUID) become
extension types. A value of an unsupported type is converted if possible: an `IntEnum` member becomes an int, for
example. Otherwise a `PayloadError` says where the value is, such as `value['items'][3]`.

An argument may contain a *model*: a dataclass or pydantic instance. The model is sent as a map, and the argument is
marked as *typed*, so that the worker rebuilds the model from the handler's annotation.

Workers in other languages must be able to read the msgpack data, so three things are kept out of it: the list of typed
arguments, the repairs of models, and the name of each datetime's time zone. A payload that has any of them starts with
a prefix:

    MARKER, zone names, typed arguments and repairs, msgpack data
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from typing import Any, NamedTuple

import msgpack

from quorate.executor.errors import PayloadError, ValueLost
from quorate.executor.values.encoding.plain_values import PAYLOAD_BYTES_MAX as PAYLOAD_BYTES_MAX
from quorate.executor.values.encoding.plain_values import (
    equal_value,
    is_plain,
    nearest_value,
    require_bounded,
    require_plain,
)
from quorate.executor.values.encoding.time_zones import (
    MARKER,
    decode_zones,
    encode_zones,
    in_zone,
    join_zones,
    split_zones,
    zone_name,
)
from quorate.executor.values.typed_values.flattening import contains_model, flatten
from quorate.executor.values.typed_values.rehearsal import Use, find_repairs
from quorate.executor.values.typed_values.repairs import Repair, attach_repairs

READ_WHOLE_BYTES = 1000  # `call_shape` decodes arguments up to this size; above it, skipping values is faster
WHY_CHARS_MAX = 500  # the maximum length of the reason in an `encode_lost` placeholder
EXT_DATETIME, _EXT_DECIMAL, _EXT_UUID, _EXT_DATE, _EXT_LOST = 1, 2, 3, 4, 5
_EXT_FIRST_BYTES = {0xC7, 0xC8, 0xC9, 0xD4, 0xD5, 0xD6, 0xD7, 0xD8}  # a msgpack extension starts with one
_ONLY_STR = frozenset({str})
_NO_POSITIONS: frozenset[int | str] = frozenset()

TypedArguments = Mapping[int | str, Repair]  # by position or name, the repairs of each argument that contained a model


def _to_ext(zones: list[str], value: object) -> msgpack.ExtType:
    """Encode a value as a msgpack extension type. For a datetime, also append its zone's name to `zones`."""
    if isinstance(value, datetime):
        zones.append(zone_name(value))
        return msgpack.ExtType(EXT_DATETIME, value.isoformat().encode())
    if isinstance(value, Decimal):
        return msgpack.ExtType(_EXT_DECIMAL, str(value).encode())
    if isinstance(value, uuid.UUID):
        return msgpack.ExtType(_EXT_UUID, value.bytes)
    if isinstance(value, date):
        return msgpack.ExtType(_EXT_DATE, value.isoformat().encode())
    raise PayloadError(f"a {type(value).__qualname__} cannot be sent; convert it first")


def _from_ext(code: int, data: bytes) -> object:
    if code == EXT_DATETIME:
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


def _encode(value: object, path: str, typed: Sequence[int | str] = (), repairs: object = None) -> bytes:
    """Encode a value. Raises `PayloadError` if it is too large; the caller has checked its types."""
    zones: list[str] = []
    data = msgpack.packb(value, default=partial(_to_ext, zones))
    if zones or typed or repairs:
        prefix = encode_zones(zones, typed, _encode(repairs, path) if repairs else b"")
        data = join_zones(data, prefix)
    return _check_size(data, path)


def _check_size(data: bytes, path: str) -> bytes:
    if len(data) > PAYLOAD_BYTES_MAX:
        raise PayloadError(
            f"{path}: the encoded size is {len(data)} bytes, but the limit is {PAYLOAD_BYTES_MAX}; store the data "
            "elsewhere and send a reference to it"
        )
    return data


def _decode(data: bytes) -> tuple[Any, frozenset[int | str], Any]:
    """Return the value, the positions and names of its typed arguments, and its repairs or `None`."""
    if len(data) > PAYLOAD_BYTES_MAX:
        raise PayloadError(f"a payload of {len(data)} bytes exceeds the limit of {PAYLOAD_BYTES_MAX}")
    try:
        if data[:1] != MARKER:
            return msgpack.unpackb(data, ext_hook=_from_ext, strict_map_key=False), _NO_POSITIONS, None
        data, prefix = split_zones(data)
        zones, typed, repairs = decode_zones(prefix)
        value = msgpack.unpackb(data, ext_hook=partial(_from_ext_with_zone, zones), strict_map_key=False)
        return value, typed, _decode(repairs)[0] if repairs else None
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
    if is_plain(value):
        return _encode(value, "value")
    require_bounded(value, "value")
    plain = nearest_value(value)
    require_plain(plain, "value")
    if repairs := find_repairs(value, plain, Use.RESULT, "value", nearest_value):
        with suppress(PayloadError):  # a result that fits only without its repairs is better than none
            return _encode(plain, "value", repairs=repairs)
    return _encode(plain, "value")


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
    value, _, repairs = _decode(data)
    return attach_repairs(value, repairs) if repairs else value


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
        PayloadError: An argument contains an unsupported type or is nested too deeply, a model would not arrive as it
            was sent, or the arguments are too large.
    """
    return encode_call(args, kwargs, lambda _: Use.REBUILT)


def encode_call(args: Sequence[object], kwargs: Mapping[str, object], use_of: Callable[[int | str], Use]) -> bytes:
    """Like `encode_arguments`. `use_of` returns what the handler does with the argument at a position or name."""
    # Most calls contain only supported types, and are encoded as they are. Others are converted below.
    call = [list(args), dict(kwargs)]
    if is_plain(call):
        return _encode(call, "arguments")
    require_bounded(call, "arguments")
    typed: dict[int | str, tuple[object, object]] = {}

    def convert(position_or_name: int | str, value: object) -> object:
        """Convert one argument, and add it to `typed` if it contained a model."""
        if not contains_model(value):
            return equal_value(value)
        plain = flatten(value)
        typed[position_or_name] = (value, plain)
        return plain

    names: Any = equal_value(dict.fromkeys(kwargs))  # converts any keyword that is a subclass of str to a str
    named = {name: convert(name, value) for name, value in zip(names, kwargs.values(), strict=True)}
    positional = [convert(position, value) for position, value in enumerate(args)]
    call = [positional, named]
    require_plain(call, "arguments")
    repairs = {one: find_repairs(*forms, use_of(one), f"arguments[{one!r}]") for one, forms in typed.items()}
    return _encode_typed(call, repairs)


def _encode_typed(call: list[Any], typed: TypedArguments) -> bytes:
    return _encode(call, "arguments", list(typed), {one: repair for one, repair in typed.items() if repair})


def with_keyword(arguments: bytes, name: str, value: object) -> bytes:
    """Return encoded arguments with one more keyword argument, which must be a plain value. Raises `PayloadError`."""
    args, kwargs, typed = decode_call(arguments)
    call = [args, {**kwargs, name: value}]
    require_plain(call, "arguments")
    return _encode_typed(call, {one: typed[one] for one in sorted(typed, key=repr) if one != name})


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


def decode_call(data: bytes) -> tuple[list[Any], dict[str, Any], TypedArguments]:
    """Like `decode_arguments`, but also return the arguments that contained a model."""
    value, positions, repairs = _decode(data)
    typed = {one: repairs.get(one, {}) if type(repairs) is dict else {} for one in positions} if positions else {}
    # A `match` statement would cost 2 us, and this code runs for every task.
    if type(value) is list and len(value) == 2:
        args, kwargs = value
        if type(args) is list and type(kwargs) is dict and (not kwargs or {type(name) for name in kwargs} == _ONLY_STR):
            return args, kwargs, typed
    raise PayloadError("the bytes are not encoded arguments; create them with encode_arguments(args, kwargs)")


def model_refusal(arguments: bytes) -> str | None:
    """Return why a model in encoded arguments cannot be rebuilt, if the sender has left that refusal to the node."""
    if arguments[:1] != MARKER or b"refusal" not in (prefix := split_zones(arguments)[1]):
        return None
    with suppress(PayloadError, ValueError, TypeError, AttributeError):  # the worker reports damaged repairs
        repairs = _decode(decode_zones(prefix)[2])[0].values()
        return next((str(repair["refusal"])[:WHY_CHARS_MAX] for repair in repairs if "refusal" in repair), None)
    return None


class CallShape(NamedTuple):
    """The number of positional arguments in a call, and the names of its keyword arguments."""

    positional: int
    names: tuple[str, ...]


NO_ARGUMENTS = encode_arguments((), {})
_EMPTY_SHAPE = CallShape(0, ())


def call_shape(arguments: bytes) -> CallShape | None:
    """Return the shape of encoded arguments, or `None` unless they are exactly one msgpack `[array, {str: value}]`."""
    if arguments == NO_ARGUMENTS:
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
