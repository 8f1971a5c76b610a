"""The identity of a queue, and what a node reports about the queues in its partitions.

Queues are not Kafka topics: all of them share the task topic. A node sorts the unfinished tasks of the partitions that
it owns into queues in memory. That structure is its index, from which its dispatcher picks the tasks to run.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.values.log.reasons import Waiting
from quorate.cluster.values.log.topics import DEFAULT_LANE
from quorate.executor.internal_api import CallShape


class QueueId(NamedTuple):
    """Everything that the dispatcher needs to know about a task. Tasks with equal values form one queue.

    Attributes:
        handler: The handler's name.
        kind: A subset of the handler's tasks, named by the submitter, or "".
        priority: "high", "normal" or "low", or "due" for a delayed task that runs as soon as it is due.
        lane: The handler's lane when the record was written. If an operator purges that lane, the task is dropped.
        tenant: The digest of the tenant ID, or "".
        expires: Whether the tasks have an expiry time. If so, the queue is searched for expired tasks while it cannot
            be dispatched.
        call: Normally None. If some node's version of the handler does not accept the tasks' arguments, this is their
            shape: the number of positional arguments and the names of the keyword arguments.
        ordered: Whether the tasks have an order key.
        dependent: Whether the tasks must first wait for others to finish.
        rejected_by: The digests of the workers' code that has not accepted the tasks' arguments.
    """

    handler: str
    kind: str = ""
    priority: str = "normal"
    lane: str = DEFAULT_LANE
    tenant: str = ""
    expires: bool = False
    call: CallShape | None = None
    ordered: bool = False
    dependent: bool = False
    rejected_by: tuple[str, ...] = ()

    def other_variant(self) -> QueueId:
        """Return the queue that differs from this one only in `expires`."""
        return QueueId(*self[:5], not self.expires, *self[6:])


UNREADABLE = QueueId("")  # the queue of records that cannot be read as tasks; they go to the dead-letter queue
OVERFLOW = "*"  # in an index, the tenant of the tasks that are not sorted by tenant yet; no record has it


class QueueCount(NamedTuple):
    """The unfinished tasks of one handler and kind in the partitions that a node owns.

    Attributes:
        handler: The handler's name.
        kind: The kind, as in `QueueId`.
        lane: The lane in the record of the oldest waiting task.
        waiting: Tasks that have not been dispatched.
        dispatched: Tasks that are in flight on this node, or that it has passed to another node to run.
        parked: Tasks that cannot be dispatched, because they are running elsewhere or are counted in `in_doubt`.
        queues: The number of queues that these tasks form. A queue counts once for each partition that it is in.
        since_ms: The wall-clock time at which the oldest waiting task was stored, or 0.
        in_doubt: The parked tasks that may or may not have taken effect, which an operator must decide.
        ordered: The waiting tasks that are behind another task with their order key.
    """

    handler: str
    kind: str
    lane: str
    waiting: int
    dispatched: int
    parked: int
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
        reasons: Why tasks wait, as this node has recorded it.
    """

    counts: Sequence[QueueCount] = ()
    partitions: Sequence[int] = ()
    index_bytes: int = 0
    cached_bytes: int = 0
    reasons: Sequence[Waiting] = ()


# Above this index size, new tasks are refused for the handlers that fill the index. At twice this size, the node stops
# reading records into the index.
INDEX_BYTES_MAX = 256 << 20
# The size of an index is estimated from these figures.
INDEX_BYTES_PER_TASK = 4  # two roaring bitmaps with at most two bytes per offset each
INDEX_BYTES_PER_QUEUE = 1500
INDEX_BYTES_PER_DEPENDENT = 300  # while it waits for its dependencies
