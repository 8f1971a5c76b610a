"""Unpacks the msgpack part of a record."""

from __future__ import annotations

from typing import Any

import msgpack

from quorate.cluster.values.errors import RecordError


def unpack(data: bytes, name: str) -> Any:
    """Return the value in `data`. Raises `RecordError`, which calls the data by `name`."""
    try:
        return msgpack.unpackb(data)
    except Exception as error:  # msgpack raises several unrelated classes for broken bytes
        raise RecordError(f"{name} is damaged: {type(error).__name__}") from error
