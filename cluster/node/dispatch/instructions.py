"""The interface between `TaskQueues`, which decides which tasks to start, and the thread that performs its I/O.

`TaskQueues` does no I/O itself. It returns *instructions*, such as `Deliver` or `Send`, and the thread carries them
out. It reads the node's state through the three protocols at the end of this module.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Hashable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from quorate.cluster.node.dependencies.links import Outcomes
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.log.log_events import Progress, Reopen, Reread, ScanNow
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Waiting
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.consensus import Claim, SessionView
from quorate.executor import Batch, Limit, Obstacle

# Identifies one period of owning a partition, or one batch of tasks that another node has lent to this node.
AssignmentId = tuple[Source, int]


class Deliver(NamedTuple):
    """Start these tasks. None is marked as executed. `claims` has the existing claims on them, by key."""

    records: RawRecords
    claims: Mapping[int, Claim]


class Discard(NamedTuple):
    """Mark these tasks with `outcome` without running them, and then let their offsets be committed."""

    records: RawRecords
    outcome: str
    reason: str = ""  # for the dead-letter queue


class Copy(NamedTuple):
    """Write `values` to the partition of `origin` with `acks=all`, and then call `TaskQueues.copied`.

    The new records replace those at `offsets`. This moves long-waiting tasks to the end of the log, so that Kafka can
    delete old records, or rewrites the tasks of a renamed handler.
    """

    origin: RecordOrigin
    offsets: Sequence[int]
    keys: Sequence[bytes]
    values: Sequence[bytes]


class Revoke(NamedTuple):
    """Start no more tasks from this partition or borrowed batch, because the node is giving it up.

    Running tasks that have no claim yet must be claimed, so that the next owner does not start them too.
    """

    assignment_id: AssignmentId


class Send(NamedTuple):
    """Send a message to another node. It may be lost."""

    peer: str
    data: bytes


class Propose(NamedTuple):
    """Propose a command to the ledger. It may be lost."""

    command: list[Any]


class RequestPermits(NamedTuple):
    """Propose a command to the permits table, and pass its answer to `TaskQueues.permits_answered`."""

    number: int
    command: list[Any]


class Hurry(NamedTuple):
    """Apply another node's `Awaited` message, so that the outcomes that it waits for are not gathered."""

    keys: Sequence[int]
    handlers: Sequence[str] = ()


class Watch(NamedTuple):
    """Note that dependents have started to wait for these tasks, whose outcomes should not be gathered."""

    keys: Sequence[int]


class Permit(NamedTuple):
    """Let these claimed tasks run, because they now have their permits. This answers `TaskQueues.await_permits`."""

    keys: Sequence[int]


class Withdraw(NamedTuple):
    """These claimed tasks will get no permit here. Give them back, or end them if they have expired."""

    keys: Sequence[int]
    has_expired: bool = False


class TierResult(NamedTuple):
    """Tell the consumer of a delay topic what happened to the tasks that it passed to `TaskQueues.offer_due`.

    Attributes:
        origin: Where the records came from.
        offsets: Their offsets in the delay topic.
        is_finished: Whether the tasks have finished. If not, the consumer must move them to the task topic.
        was_dispatched: Whether the node accepted the tasks, so that even unfinished ones may have started. It declines
            tasks if it has no free slot or cannot run them.
    """

    origin: RecordOrigin
    offsets: Sequence[int]
    is_finished: bool
    was_dispatched: bool = False


class ToWorker(NamedTuple):
    """Carry out these instructions for the worker of this `Feed`."""

    feed: Hashable
    instructions: Sequence[Instruction]


class Vanished(NamedTuple):
    """Log that unfinished records are no longer in Kafka. `tasks` is their number."""

    origin: RecordOrigin
    tasks: int


Effect = (
    Discard
    | Copy
    | Revoke
    | Send
    | Propose
    | RequestPermits
    | Hurry
    | ScanNow
    | Reopen
    | Watch
    | Permit
    | Withdraw
    | TierResult
    | ToWorker
    | Vanished
    | Reread
    | Progress
)
Instruction = Deliver | Effect
AddInstruction = Callable[[Instruction], None]  # to those that the current call of `TaskQueues` returns


class Ledger(Outcomes, Protocol):
    """The reads of the local replica that dispatching needs. `KeyService`, the ledger's client, provides them."""

    @property
    def session(self) -> int | None:
        """The ID of this node's session, or None if it has none."""

    def executed(self, keys: Sequence[int]) -> list[bool]: ...

    def claims_among(self, keys: Sequence[int]) -> list[Claim]: ...

    def sessions(self) -> list[SessionView]: ...

    def doubts_ended(self) -> int:
        """Return a counter that increases whenever a task whose outcome was unknown is resolved."""


class Slots(Protocol):
    """The executor's free worker slots. `quorate.executor.Capacity` provides them."""

    def room(self, handler: str, kind: str) -> int:
        """Return how many more tasks could start now."""

    def obstacle(self, handler: str, kind: str) -> Obstacle | None:
        """Return why no more tasks could start now, if that is so."""

    def isolated(self) -> Mapping[tuple[str, str], int]:
        """Return how many tasks wait in the executor to be retried in isolation, by handler and kind."""

    def reserve(self, handler: str, kind: str, count: int) -> None:
        """Subtract tasks that are about to start from the free capacity."""

    def mean_s(self, handler: str, kind: str) -> float:
        """Return the expected run time of one task."""

    def is_measured(self, handler: str, kind: str) -> bool:
        """Return whether `mean_s` is more than a guess."""

    def group(self, handler: str, kind: str) -> Hashable:
        """Return a value that is equal for tasks that compete for the same slots."""

    def slot_class(self, handler: str, kind: str) -> Hashable:
        """Return a value that is equal for tasks for which `is_full` always has the same answer."""

    def rank(self, handler: str, kind: str) -> int:
        """Return the rank of the tasks within their priority. The lowest goes first."""

    def is_full(self, handler: str, kind: str) -> bool:
        """Return whether no slot is free for the tasks, whatever their handler's own limits."""

    def queue_kind(self, handler: str, kind: str) -> str:
        """Return the kind under which the executor schedules the tasks."""

    def is_long(self, handler: str, kind: str) -> bool:
        """Return whether the tasks count as long-running. Short tasks take precedence for free slots."""


class NodeState(Protocol):
    """The current state of the node that dispatches, as it applies to one executor: its own, or a worker's."""

    @property
    def rules(self) -> OperatorRules: ...

    @property
    def orders(self) -> OrderTable:
        """The table of the tasks that must run one after another."""

    @property
    def predecessors(self) -> dict[int, int]:
        """Maps each task that was requeued early to its predecessor, whose mark is not committed yet."""

    @property
    def address(self) -> str:
        """The address by which the other nodes know this one."""

    @property
    def name(self) -> str: ...

    @property
    def is_drained(self) -> bool:
        """Whether an operator has drained the node, or it is shutting down."""

    @property
    def is_connected(self) -> bool:
        """Whether the local replica of the ledger is current."""

    @property
    def permits(self) -> TaskPermits: ...

    @property
    def in_flight(self) -> Container[int]:
        """The keys of the tasks that were delivered to any executor here, until they finish or are given back."""

    @property
    def handlers(self) -> Collection[str]: ...

    def in_other_executors(self, keys: Sequence[int]) -> set[int]:
        """Return those of the keys that are in flight in another executor of this node."""

    @property
    def in_flight_bytes(self) -> Mapping[str, int]:
        """The total size of the records in flight, by handler."""

    @property
    def unwritten_bytes(self) -> int:
        """The memory for the results, retries and dead letters of all executors here that Kafka has not stored yet."""

    def batch(self, handler: str) -> Batch | None:
        """Return the handler's `batch` option, if this node has the handler."""

    def borrowers_batch(self, handler: str) -> Batch | None:
        """Return the `batch` option that the handler has on workers, or else on this node."""

    def limits(self, handler: str) -> Sequence[Limit]:
        """Return the handler's `limits` option, from another node if this one does not have the handler."""

    def knows_limits(self, handler: str) -> bool:
        """Return whether all other nodes that have the handler are known to declare just these `limits`."""

    def limit(self, kind: Kind, handler: str) -> int | None:
        """Return the value of an operator's limit on the handler, if it is set."""

    def capacity(self) -> Slots: ...

    def settle_s(self, envelope: Envelope) -> float:
        """Return how long the task would wait for its check, if an earlier attempt may have taken effect."""

    def waiting_in_flight(self) -> Iterable[Waiting]:
        """Return the tasks in flight that wait for their check or for their probation."""

    def checked_queues(self) -> Iterable[QueueId]:
        """Return the queue of each task that has passed its check, and waits until the executor has room for it."""

    def waiting_parents(self) -> Mapping[int, QueueId]:
        """Return the queues of the running tasks that wait for other tasks, by key."""

    def keys_from(self, assignment_id: AssignmentId) -> Collection[int]:
        """Return the keys in flight that came from this partition or borrowed batch."""

    def peers(self) -> Collection[str]:
        """Return the addresses of the connected nodes."""

    def is_for_workers(self, handler: str) -> bool:
        """Return whether any worker of the cluster has declared the handler, even one that has left."""

    def has_worker(self, handler: str) -> bool:
        """Return whether a worker that is connected to this node has the handler."""

    def is_paused(self, queue: QueueId) -> bool: ...

    def lane(self, queue: QueueId) -> str:
        """Return the lane in which the queue's tasks would run now."""

    def can_run(self, queue: QueueId) -> bool:
        """Return whether this node has the queue's handler, in a version that should take its tasks."""

    def rename(self, queue: QueueId) -> tuple[Rename, str] | None:
        """Look up whether the queue's handler was renamed. Return the `Rename` and the new lane, or None.

        A rename applies only once no node has a handler with the old name.
        """

    def lost(self) -> Mapping[int, str]:
        """Return `LossSearch.lost`, the dependencies that will never finish or be retried."""

    def cancellations(self) -> int:
        """Return a number that changes whenever tasks are cancelled."""

    def unacknowledged_cancels(self, keys: Sequence[int]) -> set[int]:
        """Return those of the keys that have a cancellation which some open session has not acknowledged."""
