"""The encoding of a delayed task: two magic bytes, a version byte, then msgpack `[due_ms, queue, envelope]`.

The *envelope* is the encoded task. The field `queue` holds the priority that the task gets when it is due. It is either
one of the `PRIORITIES` that a submit can choose, or `DUE`, which runs ahead of them all. `QUEUES` lists all of these.

Version 1 does not allow `DUE`. Only tasks with that priority are written as version 2.
"""

from __future__ import annotations

import zlib
from typing import NamedTuple

import msgpack

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.log.topics import DUE, PRIORITIES, QUEUES

MAGIC = b"QD"
VERSION = 2
VERSION_WITHOUT_DUE = 1
HEADS = {queue: MAGIC + bytes([VERSION if queue == DUE else VERSION_WITHOUT_DUE]) for queue in QUEUES}
PRIORITIES_BY_VERSION = {VERSION: QUEUES, VERSION_WITHOUT_DUE: PRIORITIES}


class Delayed(NamedTuple):
    """A task's envelope (`value`), its wall-clock due time, and the priority (`queue`) that it gets when due."""

    due_ms: int
    queue: str
    value: bytes


def replacement_of(key: int, delayed: Delayed) -> str:
    """Return the idempotency key under which a replacement of this record is submitted. `key` is the task's ID.

    To run a task early, an operator replaces its record with a copy that is due now. Once the copy is stored, the state
    that Raft replicates has this idempotency key, and a node that finds it there drops the original record.
    """
    return f"now:{key}:{delayed.due_ms}:{zlib.crc32(delayed.value)}"


def encode_delayed(delayed: Delayed) -> bytes:
    return HEADS[delayed.queue] + bytes(msgpack.packb(delayed))


def decode_delayed(value: bytes | None) -> Delayed:
    """Decode a record. Raises `RecordError` unless it is a delayed task of a known version."""
    if value is None or value[:2] != MAGIC or len(value) < 4:
        raise RecordError("the record is not a delayed task (magic bytes missing)")
    if value[2] not in PRIORITIES_BY_VERSION:
        raise RecordError(
            f"the delayed record has version {value[2]}, this node reads up to version {VERSION}: upgrade this node"
        )
    try:
        fields = msgpack.unpackb(value[3:])
    except Exception as error:  # msgpack raises several unrelated classes for broken bytes
        raise RecordError(f"the delayed record is damaged: {type(error).__name__}") from error
    match fields:
        case [int() as due_ms, str() as queue, bytes() as record] if queue in PRIORITIES_BY_VERSION[value[2]]:
            return Delayed(due_ms, queue, record)
    raise RecordError("the delayed record has unexpected fields")
