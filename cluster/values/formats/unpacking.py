"""Unpacks the msgpack part of a record."""

from __future__ import annotations

from typing import Any, TypeVar

import msgpack
import msgspec
from msgspec.msgpack import Decoder

from quorate.cluster.values.errors import RecordError

# What a `Decoder` raises for broken bytes: also for invalid UTF-8, an unhashable map key, and too deep nesting.
DECODE_ERRORS = (msgspec.DecodeError, ValueError, TypeError, OverflowError, RecursionError)

T = TypeVar("T")


def decode_record(decoder: Decoder[T], data: bytes, name: str) -> T:
    """Return the typed value in `data`. Raises `RecordError`, which calls the data by `name`."""
    try:
        return decoder.decode(data)
    except msgspec.ValidationError as error:
        raise RecordError(f"{name} has unexpected fields") from error
    except DECODE_ERRORS as error:
        raise RecordError(f"{name} is damaged: {type(error).__name__}") from error


def unpack(data: bytes, name: str) -> Any:
    """Return the value in `data`. Raises `RecordError`, which calls the data by `name`."""
    try:
        return msgpack.unpackb(data)
    except Exception as error:  # msgpack raises several unrelated classes for broken bytes
        raise RecordError(f"{name} is damaged: {type(error).__name__}") from error
