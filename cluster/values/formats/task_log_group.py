"""The records of the logs topic. Each is a *group*: the parts of many tasks' logs that one node has written together.

    VERSION, then msgpack [task keys, zlib(msgpack [[node, part], ...])]

The keys are not compressed, so that a group can be indexed without unpacking it. A later version may append fields.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct
from msgspec.msgpack import Decoder, encode

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.unpacking import decode_record
from quorate.executor import LogPart
from quorate.executor.internal_api import PART_BYTES_MAX, part_bytes

VERSION = b"\x01"
LEVEL = 1  # of zlib
GROUP_BYTES = 600_000  # as counted by `part_bytes`; well below Kafka's limit for a record
UNPACKED_BYTES_MAX = 16 << 20
_NUMBER_END = 1 << 53
_NAME = "a group of task logs"


class NodePart(NamedTuple):
    """A part, with the name of the node or worker on which its task ran."""

    node: str
    part: LogPart


class _Group(Struct, array_like=True):
    keys: list[Annotated[int, Meta(ge=0)]]
    packed: bytes


_GROUP, _PARTS = Decoder(_Group), Decoder(list[NodePart])


def is_valid(part: LogPart) -> bool:
    """Return whether a part from a worker or from Kafka is within the bounds that an executor guarantees."""
    numbers = [part.run, part.first, *(row.at_ms for row in part.rows)]
    is_in_range = min(numbers) >= 0 and max(numbers) < _NUMBER_END and 0 <= part.attempt < 1 << 32
    return is_in_range and all(len(row.kind) < 16 for row in part.rows) and part_bytes(part) <= PART_BYTES_MAX + 1000


def encode_group(parts: Sequence[NodePart]) -> bytes:
    keys = list({part.key: None for _, part in parts})
    return VERSION + encode(_Group(keys, zlib.compress(encode(parts), LEVEL)))


def group_keys(record: bytes) -> list[int]:
    """Return the keys of the tasks that have parts in a group. Raises `RecordError`."""
    return _group(record).keys


def decode_group(record: bytes) -> list[NodePart]:
    """Return the parts of a group. Raises `RecordError`."""
    try:
        unpacked = zlib.decompressobj().decompress(_group(record).packed, UNPACKED_BYTES_MAX)
    except zlib.error as error:
        raise RecordError(f"{_NAME} is damaged: {error}") from error
    return decode_record(_PARTS, unpacked, _NAME)


def _group(record: bytes) -> _Group:
    if record[:1] != VERSION:
        raise RecordError(f"{_NAME} has an unknown format")
    return decode_record(_GROUP, record[1:], _NAME)
