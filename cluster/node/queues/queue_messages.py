"""The messages with which a node asks the other nodes for their waiting and running tasks, or why one waits.

They use the connections between nodes and may be lost. A reply names waiting tasks only by offset, and the asking node
reads them from Kafka, so that large bodies do not delay Raft's messages.

The queries serve paged task lists, and a *cursor* says where a page starts.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import astuple, fields
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.node.queues.unfinished_pages import Position, Query
from quorate.cluster.values.formats.log_record import decode_queue
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Reason, reason_from_row, reason_to_row
from quorate.cluster.values.task import TaskDescription
from quorate.cluster.values.views import UnfinishedView

MAGIC = b"\xc1Q"  # no msgpack value starts like this, which tells these from the other messages between nodes
STORE_HISTORY_S = 0.5  # the wait for the replies to `StoreHistory`, to which a node of 0.7 sends none


class PartitionOffsets(NamedTuple):
    """One partition's part of a page: the offsets of its first waiting tasks after the cursor that match the query.

    `name` identifies the partition in cursors.
    """

    name: str
    offsets: Sequence[int]
    has_more: bool


class Why(NamedTuple):
    """Asks why a node does not start the task with this key, which belongs to `queue`."""

    queue: QueueId
    key: int


class StoreHistory(NamedTuple):
    """Asks a node to store its latest runs in the history before it replies."""


Question = Query | Why | StoreHistory


class Reply(NamedTuple):
    """One node's answer to a `Question`.

    Attributes:
        owned: The numbers of the partitions that the node owns and has indexed.
        parts: For waiting tasks, the unfinished offsets in its partitions.
        running_keys: For waiting tasks, the keys that are running on the node and so must not be listed.
        tasks: For running tasks, the first ones after the cursor.
        stop: The position in the list of the first running task that did not fit into `tasks`, or None if all fit.
        reasons: The answer to a `Why`.
    """

    owned: Sequence[int] = ()
    parts: Sequence[PartitionOffsets] = ()
    running_keys: Sequence[int] = ()
    tasks: Sequence[UnfinishedView] = ()
    stop: Position | None = None
    reasons: Sequence[Reason] = ()


def encode_message(number: int, message: Question | Reply) -> bytes:
    """Encode a message. A reply has the `number` of its query."""
    if not isinstance(message, Reply):
        return MAGIC + bytes(msgpack.packb([type(message).__name__, number, *message]))
    owned, parts, keys, tasks, stop, reasons = message
    rows = list(map(astuple, tasks)), stop, list(map(reason_to_row, reasons))
    return MAGIC + bytes(msgpack.packb(["Reply", number, owned, parts, keys, *rows]))


def decode_message(data: bytes) -> tuple[int, Question | Reply] | None:
    """Return the number and the message, or None if it is damaged. Fields that later versions add are ignored."""
    try:
        match msgpack.unpackb(data[len(MAGIC) :]):
            case ["Query", int(number), str(state), str(handler), str(tenant), bool(args), str(cursor), int(limit), *_]:
                # `Query.of` hashes the tenant. This one is hashed already, so it is set afterward.
                return number, Query.of(state, handler, "", args, cursor, limit)._replace(tenant=tenant)
            case ["Why", int(number), queue, int(key), *_]:
                return number, Why(decode_queue(queue), key)
            case ["StoreHistory", int(number), *_]:
                return number, StoreHistory()
            case ["Reply", int(number), list(owned), list(parts), list(keys), list(tasks), stop, *more]:
                return number, Reply(
                    owned,
                    [PartitionOffsets(*part[:3]) for part in parts],
                    keys,
                    list(map(_view, tasks)),
                    stop and (stop[0], stop[1]),
                    tuple(filter(None, map(reason_from_row, more[0] if more else ()))),
                )
    except Exception:  # msgpack raises several unrelated classes for broken bytes
        return None
    return None


def _view(row: list[Any]) -> UnfinishedView:
    values = _by_name(UnfinishedView, row)
    if values.get("description") is not None:
        description = _by_name(TaskDescription, values["description"])
        values["description"] = TaskDescription(**description | {"tags": tuple(description.get("tags", ()))})
    return UnfinishedView(**values)


def _by_name(kind: type, row: list[Any]) -> dict[str, Any]:
    return {field.name: value for field, value in zip(fields(kind), row, strict=False)}
