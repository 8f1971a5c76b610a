"""The identity of a queue, and what a node reports about the queues in its partitions.

Queues are not Kafka topics: all of them share the task topic. A node sorts the unfinished tasks of the partitions that
it owns into queues in memory. That structure is its *index*, from which its *dispatcher* picks the tasks to run. A
*lane* is a class of tasks with similar cost.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.values.log.topics import DEFAULT_LANE
from quorate.executor.encoding.payload import CallShape


class QueueId(NamedTuple):
    """Everything that the dispatcher needs to know about a task. Tasks with equal values form one queue.

    Attributes:
        handler: The handler's name.
        kind: The category of the handler's work.
        priority: One of `topics.QUEUES`.
        lane: The handler's lane when the record was written. A purge of that lane applies to the task.
        tenant: The digest of the tenant ID, or "".
        expires: Whether the tasks have an expiry time, so that a blocked queue must be searched for expired ones.
        call: The shape of the arguments, if they did not fit some node's version of the handler.
        ordered: Whether the tasks have an order key, so that each must wait for its turn.
    """

    handler: str
    kind: str = ""
    priority: str = "normal"
    lane: str = DEFAULT_LANE
    tenant: str = ""
    expires: bool = False
    call: CallShape | None = None
    ordered: bool = False


UNREADABLE = QueueId("")  # records that are not tasks; they go to the dead-letter queue


class QueueCount(NamedTuple):
    """The unfinished tasks of one handler and kind in the partitions that a node owns.

    Attributes:
        handler: The handler's name.
        kind: The category of its work.
        lane: The lane in the record of the oldest waiting task.
        waiting: Tasks that have not been dispatched.
        dispatched: Tasks that are in flight on this node or lent to another.
        held: Tasks that cannot be dispatched, because they are in doubt or a run elsewhere has claimed them.
        queues: The number of queues in the index, counted per partition.
        since_ms: The wall-clock time at which the oldest waiting task was stored, or 0.
        in_doubt: The held tasks for which an operator must decide whether they took effect.
        ordered: The waiting tasks that are behind another task with their order key.
    """

    handler: str
    kind: str
    lane: str
    waiting: int
    dispatched: int
    held: int
    queues: int
    since_ms: int
    in_doubt: int = 0
    ordered: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class IndexSummary:
    """A snapshot of a node's index.

    Attributes:
        counts: One entry per handler and kind that has unfinished tasks.
        partitions: The numbers of the task topic's partitions that are owned and have been read to their end once.
        index_bytes: The estimated size of the index, without cached bodies.
        cached_bytes: The estimated size of the cached record bodies.
    """

    counts: Sequence[QueueCount] = ()
    partitions: Sequence[int] = ()
    index_bytes: int = 0
    cached_bytes: int = 0


# Above this index size, submits of the handlers that fill the index are refused. At twice the size, scanning stops.
INDEX_BYTES_MAX = 256 << 20
INDEX_BYTES_PER_TASK = 4  # two roaring bitmaps with at most two bytes per offset each
INDEX_BYTES_PER_QUEUE = 1500
