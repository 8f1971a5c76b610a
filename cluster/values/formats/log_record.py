"""The records of the task topic: a header that names the task's queue, followed by its envelope.

Layout: `QL`, a version byte, the length of the queue's fields in two bytes, the fields of `QueueId` as a msgpack array,
and the envelope (`envelope.py`). All records of a queue start with the same bytes, so the node that consumes a
partition can sort a backlog into queues without decoding it. The topic also holds checkpoints (`checkpoint.py`), which
are not tasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import repeat
from operator import itemgetter
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.values.dependencies import dependencies_of
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import (
    EXPIRES,
    FAILURES,
    Envelope,
    decode_envelope,
    rejected_by_of,
    tenant_of,
)
from quorate.cluster.values.formats.unpacking import unpack
from quorate.cluster.values.log.queues import OVERFLOW, UNREADABLE, QueueId
from quorate.cluster.values.log.topics import DEFAULT_LANE, LANES, QUEUES
from quorate.executor.internal_api import MISFIT, CallShape, call_shape

MAGIC = b"QL\x01"
CHECKPOINT_MAGIC = b"QC"
FIXED_BYTES = len(MAGIC) + 2
# The limit for the total length of the argument names in a header. Above it they are omitted, and any node may try
# the task.
CALL_CHARACTERS_MAX = 500
HEADERS_CACHED = 4096


class RecordGroup(NamedTuple):
    """Records of one queue from one partition, in offset order. `values` are envelopes, without the header."""

    queue: QueueId
    offsets: Sequence[int]
    keys: Sequence[bytes]
    values: Sequence[bytes]


@lru_cache(HEADERS_CACHED)
def header_of(queue: QueueId) -> bytes:
    """Return the bytes that precede the envelope in each record of this queue."""
    fields = msgpack.packb(queue if queue.rejected_by else queue[:-1])
    return MAGIC + len(fields).to_bytes(2, "big") + bytes(fields)


def queue_of(envelope: Envelope, priority: str, lane: str) -> QueueId:
    """Return the queue of a task that comes without a header, such as one from a delay topic."""
    options, call = envelope.options, None
    # A `MISFIT` failure means that the arguments did not match the handler's signature on one node. The queue then
    # records their shape, so that the task can go to a node whose version of the handler accepts them.
    if isinstance(failures := options.get(FAILURES), dict) and MISFIT in failures:
        call = call_shape(envelope.arguments)
        if call is not None and sum(len(str(name)) + 1 for name in call.names) > CALL_CHARACTERS_MAX:
            call = None
    # A retry has passed its dependencies, unless the attempt before it has named new ones.
    is_dependent = (found := dependencies_of(options)) is not None and envelope.after <= found.attempt
    traits = tenant_of(options), EXPIRES in options, call, bool(envelope.order), is_dependent
    return QueueId(envelope.handler, envelope.kind, priority, lane, *traits, rejected_by_of(options))


def decode_queue(fields: Any) -> QueueId:
    """Return the queue with these unpacked fields, ignoring any that later versions add. Raises `RecordError`."""
    match fields:
        # Class patterns would take five times as long, and a backlog of small tenants has a header for each task.
        case [handler, kind, priority, lane, tenant, expires, call, *more] if (
            type(handler) is type(kind) is type(priority) is type(lane) is type(tenant) is str
            and type(expires) is bool
            and priority in QUEUES
            and lane in LANES
        ):
            is_ordered, is_dependent = more[:1] == [True], more[1:2] == [True]  # these fields are optional
            queue = QueueId(handler, kind, priority, lane, tenant, expires, None, is_ordered, is_dependent)
            if len(more) > 2 and type(more[2]) in (list, tuple) and more[2]:
                queue = queue._replace(rejected_by=tuple(map(str, more[2])))
            match call:
                case None:
                    return queue
                case [int(positional), [*names]] if all(type(name) is str for name in names):
                    return queue._replace(call=CallShape(positional, tuple(names)))
    raise RecordError("the record's header has unexpected fields")


def is_checkpoint(value: bytes | None) -> bool:
    return value is not None and value.startswith(CHECKPOINT_MAGIC)


def checkpoint_bytes(values: Iterable[bytes]) -> int:
    return sum(map(len, filter(is_checkpoint, values)))


def decode_logged(value: bytes) -> tuple[QueueId, bytes]:
    """Return the queue and the envelope of a record from the task topic. Raises `RecordError`."""
    if value.startswith(MAGIC):
        size = _header_size(value)
        return _decode_header(value[:size]), value[size:]
    return queue_of(decode_envelope(value), "normal", DEFAULT_LANE), value


def from_legacy_topic(topic: str, value: bytes) -> bytes:
    """Convert a record of format 1 or 2. A damaged one is returned unchanged, and is dead-lettered when it is read.

    Such a record is an envelope in a topic that names its lane and priority, or `[that topic, envelope]` if parked.
    """
    with suppress(RecordError):
        match unpack(value, "the parked record") if topic.endswith(".parked") else [topic, value]:
            case [str(origin), bytes(envelope)]:
                rest, _, priority = origin.rpartition(".")
                if (lane := rest.rpartition(".")[2]) in LANES and priority in QUEUES:
                    return header_of(queue_of(decode_envelope(envelope), priority, lane)) + envelope
    return value


def group_records(offsets: Sequence[int], keys: Sequence[bytes], values: Sequence[bytes]) -> list[RecordGroup]:
    """Group a partition's consecutive records by queue. Checkpoints are omitted; other non-tasks are `UNREADABLE`."""
    # Fast path: all records have the same header, so it is decoded once and cut off each.
    if values and values[0].startswith(MAGIC):
        header = values[0][: _header_size(values[0])]
        queue, _ = _decode_or_unreadable(values[0])
        if queue != UNREADABLE and all(map(bytes.startswith, values, repeat(header))):
            return [RecordGroup(queue, offsets, keys, list(map(itemgetter(slice(len(header), None)), values)))]
    columns: dict[QueueId, tuple[list[int], list[bytes], list[bytes]]] = {}
    for offset, key, value in zip(offsets, keys, values, strict=True):
        if not value.startswith(CHECKPOINT_MAGIC):
            queue, envelope = _decode_or_unreadable(value)
            group_offsets, group_keys, envelopes = columns.get(queue) or columns.setdefault(queue, ([], [], []))
            group_offsets.append(offset)
            group_keys.append(key)
            envelopes.append(envelope)
    return [RecordGroup(queue, *group) for queue, group in columns.items()]


def _decode_or_unreadable(value: bytes) -> tuple[QueueId, bytes]:
    try:
        decoded = decode_logged(value)
    except RecordError:
        return UNREADABLE, value
    return (UNREADABLE, value) if decoded[0].tenant == OVERFLOW else decoded


def _header_size(value: bytes) -> int:
    return FIXED_BYTES + int.from_bytes(value[len(MAGIC) : FIXED_BYTES], "big")


@lru_cache(HEADERS_CACHED)
def _decode_header(header: bytes) -> QueueId:
    fields = unpack(header[FIXED_BYTES:], "the record's header")
    return decode_queue(fields)
