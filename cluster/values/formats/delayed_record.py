"""The encoding of a delayed task: two magic bytes, a version byte, then msgpack `[due_ms, queue, envelope]`.

When the task is due, it joins `queue`. There is one queue per priority: "high", "normal" and "low" (`PRIORITIES`),
which a submit can choose, and "due" (`DUE`), which runs ahead of those three.

Version 2 added the queue "due". Records for the other queues are still written as version 1.
"""

from __future__ import annotations

import zlib
from typing import NamedTuple

import msgpack
from msgspec.msgpack import Decoder

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import revision_of
from quorate.cluster.values.formats.unpacking import decode_record
from quorate.cluster.values.log.topics import DUE, PRIORITIES, QUEUES

MAGIC = b"QD"
VERSION = 2
VERSION_WITHOUT_DUE = 1
_HEADER_BY_QUEUE = {queue: MAGIC + bytes([VERSION if queue == DUE else VERSION_WITHOUT_DUE]) for queue in QUEUES}
PRIORITIES_BY_VERSION = {VERSION: QUEUES, VERSION_WITHOUT_DUE: PRIORITIES}


class Delayed(NamedTuple):
    """A task's envelope (`value`), its wall-clock due time, and the queue that it joins when due."""

    due_ms: int
    queue: str
    value: bytes


_DELAYED = Decoder(Delayed)


def replacement_of(key: int, delayed: Delayed) -> str:
    """Return the idempotency key for a copy that replaces this record. `key` is the task's ID.

    To run a task early, a node stores a copy that is due now, and confirms this idempotency key in the ledger. A node
    that reads the original record and finds the idempotency key confirmed drops the record.
    """
    return f"now:{key}:{delayed.due_ms}:{zlib.crc32(delayed.value)}"


class RecordId(NamedTuple):
    """What the ledger needs to tell whether a delayed record is obsolete. See `replacement_of` and `Envelope.revision`."""

    key: int
    replacement: str
    revision: int


def record_id(key: int, delayed: Delayed) -> RecordId:
    return RecordId(key, replacement_of(key, delayed), revision_of(delayed.value))


def encode_delayed(delayed: Delayed) -> bytes:
    return _HEADER_BY_QUEUE[delayed.queue] + bytes(msgpack.packb(delayed))


def decode_delayed(value: bytes | None) -> Delayed:
    """Decode a record. Raises `RecordError` unless it is a delayed task of a known version."""
    if value is None or value[:2] != MAGIC or len(value) < 4:
        raise RecordError("the record is not a delayed task (magic bytes missing)")
    if value[2] not in PRIORITIES_BY_VERSION:
        raise RecordError(
            f"the delayed record has version {value[2]}, this node reads up to version {VERSION}: upgrade this node"
        )
    delayed = decode_record(_DELAYED, value[3:], "the delayed record")
    if delayed.queue not in PRIORITIES_BY_VERSION[value[2]]:
        raise RecordError("the delayed record has unexpected fields")
    return delayed
