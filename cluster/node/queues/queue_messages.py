"""The messages with which a node asks the other nodes for their waiting and running tasks.

They use the connections between nodes and may be lost. A reply names waiting tasks only by offset, and the asking node
reads them from Kafka, so that large bodies do not delay Raft's messages.

The queries serve paged task lists, and a *cursor* says where a page starts.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import astuple, fields
from typing import NamedTuple

import msgpack

from quorate.cluster.node.queues.unfinished_pages import Position, Query
from quorate.cluster.values.views import UnfinishedView

MAGIC = b"\xc1Q"  # no msgpack value starts like this, which tells these from the other messages between nodes
_VIEW_FIELDS = [one.name for one in fields(UnfinishedView)]


class PartitionOffsets(NamedTuple):
    """One partition's part of a page: the offsets of its first waiting tasks after the cursor that match the query.

    `name` identifies the partition in cursors.
    """

    name: str
    offsets: Sequence[int]
    has_more: bool


class Reply(NamedTuple):
    """One node's answer to a `Query`.

    Attributes:
        owned: The numbers of the partitions that the node owns and has indexed.
        parts: For waiting tasks, the unfinished offsets in its partitions.
        running_keys: For waiting tasks, the keys that are running on the node and so must not be listed.
        tasks: For running tasks, the first ones after the cursor.
        stop: The position in the list of the first running task that did not fit into `tasks`, or None if all fit.
    """

    owned: Sequence[int] = ()
    parts: Sequence[PartitionOffsets] = ()
    running_keys: Sequence[int] = ()
    tasks: Sequence[UnfinishedView] = ()
    stop: Position | None = None


def encode_message(number: int, message: Query | Reply) -> bytes:
    """Encode a message. A reply has the `number` of its query."""
    if isinstance(message, Query):
        return MAGIC + bytes(msgpack.packb(["Query", number, *message]))
    owned, parts, keys, tasks, stop = message
    return MAGIC + bytes(msgpack.packb(["Reply", number, owned, parts, keys, list(map(astuple, tasks)), stop]))


def decode_message(data: bytes) -> tuple[int, Query | Reply] | None:
    """Return the number and the message, or None if it is damaged. Fields that later versions add are ignored."""
    try:
        match msgpack.unpackb(data[len(MAGIC) :]):
            case ["Query", int(number), str(state), str(handler), str(tenant), bool(args), str(cursor), int(limit), *_]:
                # `Query.of` hashes the tenant. This one is hashed already, so it is set afterward.
                return number, Query.of(state, handler, "", args, cursor, limit)._replace(tenant=tenant)
            case ["Reply", int(number), list(owned), list(parts), list(keys), list(tasks), stop, *_]:
                return number, Reply(
                    owned,
                    [PartitionOffsets(*part[:3]) for part in parts],
                    keys,
                    [UnfinishedView(**dict(zip(_VIEW_FIELDS, task, strict=False))) for task in tasks],
                    stop and (stop[0], stop[1]),
                )
    except Exception:  # msgpack raises several unrelated classes for broken bytes
        return None
    return None
