"""The encoding of a delayed task: two magic bytes, a version byte, then msgpack `[due_ms, queue, envelope]`.

The *envelope* is the encoded task, and `queue` is its priority. `PRIORITIES` are those that a submit can choose, and
`QUEUES` adds `due`, which runs ahead of them all. Only tasks with the priority `due` need version 2. All others are
written as version 1. The task's lane (its cost class) is not stored: it is chosen when the task is due.
"""

from __future__ import annotations

import zlib
from typing import NamedTuple

import msgpack

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.log.topics import DUE, PRIORITIES, QUEUES

MAGIC = b"QD"
VERSION = 2
VERSION_OF_PRIORITIES = 1
HEADS = {queue: MAGIC + bytes([VERSION if queue == DUE else VERSION_OF_PRIORITIES]) for queue in QUEUES}
KNOWN = {VERSION: QUEUES, VERSION_OF_PRIORITIES: PRIORITIES}  # the priorities that each version allows


class Delayed(NamedTuple):
    """A task's envelope (`value`), its wall-clock due time, and the priority (`queue`) that it gets when due."""

    due_ms: int
    queue: str
    value: bytes


def replacement_of(key: int, delayed: Delayed) -> str:
    """Return the deduplication value that identifies a replacement of this record.

    When an operator runs the task early, a copy that is due now is stored under this value. A node that finds the value
    confirmed in the cluster's replicated state drops the original record.
    """
    return f"now:{key}:{delayed.due_ms}:{zlib.crc32(delayed.value)}"


def encode_delayed(delayed: Delayed) -> bytes:
    return HEADS[delayed.queue] + bytes(msgpack.packb(delayed))


def decode_delayed(value: bytes | None) -> Delayed:
    """Decode a record. Raises `RecordError` unless it is a delayed task of a known version."""
    if value is None or value[:2] != MAGIC or len(value) < 4:
        raise RecordError("the record is not a delayed task (magic bytes missing)")
    if value[2] not in KNOWN:
        raise RecordError(
            f"the delayed record has version {value[2]}, this node reads up to version {VERSION}: upgrade this node"
        )
    try:
        fields = msgpack.unpackb(value[3:])
    except Exception as error:  # msgpack raises several unrelated classes for broken bytes
        raise RecordError(f"the delayed record is damaged: {type(error).__name__}") from error
    match fields:
        case [int() as due_ms, str() as queue, bytes() as record] if queue in KNOWN[value[2]]:
            return Delayed(due_ms, queue, record)
    raise RecordError("the delayed record has unexpected fields")
