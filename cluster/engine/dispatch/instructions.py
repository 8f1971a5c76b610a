"""The interface between `TaskQueues`, which decides which tasks to start, and the thread that performs its I/O.

It consists of the instructions that `TaskQueues` returns, and the protocols through which it reads the node's state.

Tasks are Kafka records. They are grouped into *queues* by handler, kind (a named subset of the handler's tasks),
priority and tenant. A node gets them in three ways:

- from an *assignment*, which is one period of owning a partition of the task topic;
- from a *loan*, which is a batch of tasks that another node hands to this one because it has free workers;
- from a *tier*, which is a topic that holds delayed tasks until they are due.

When the node is done with a record, it either *completes* it, so that its offset may be committed, or *gives it back*
to be dispatched again.

The *ledger*, the state that Raft replicates, tracks each task by its integer ID, or *key*. A node *claims* a key there
to get the sole right to run the task. The claim belongs to the node's *session*, its leased membership of the cluster.
When the task has finished, with any outcome, the node *marks* the key as *executed*.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Hashable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.engine.tables.renames import Rename
from quorate.cluster.engine.tables.task_order import OrderTable
from quorate.cluster.values.log.log_events import Progress, Reread
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin, Source
from quorate.consensus import Claim, SessionView

AssignmentId = tuple[Source, int]  # identifies an assignment or a loan


class Deliver(NamedTuple):
    """Start these tasks. None is marked as executed. `claims` has the existing claims on them, by key."""

    records: RawRecords
    claims: Mapping[int, Claim]


class Discard(NamedTuple):
    """Mark these tasks with `outcome` without running them, and then complete them."""

    records: RawRecords
    outcome: str


class Copy(NamedTuple):
    """Write `values` to the task topic with `acks=all`, and then call `TaskQueues.copied`.

    The new records replace those at `offsets`. This moves long-waiting tasks to the end of the log, so that Kafka can
    delete old records, or rewrites the tasks of a renamed handler. If `partition` is None, each record goes to the
    partition of its key.
    """

    origin: RecordOrigin
    offsets: Sequence[int]
    keys: Sequence[bytes]
    values: Sequence[bytes]
    partition: int | None


class Revoke(NamedTuple):
    """Start no more tasks from this assignment or loan, because it is ending.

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


class TierResult(NamedTuple):
    """Tell the consumer of a delay topic what happened to due tasks that it passed to `TaskQueues.offer_due`.

    Attributes:
        origin: Where the records came from.
        offsets: Their offsets in the delay topic.
        is_finished: Whether the tasks have finished. If not, the consumer must move them to the task topic.
        was_dispatched: False if the node did not take the tasks, because it had no free slot or could not run them.
    """

    origin: RecordOrigin
    offsets: Sequence[int]
    is_finished: bool
    was_dispatched: bool = False


class Vanished(NamedTuple):
    """Log that unfinished records are no longer in Kafka."""

    origin: RecordOrigin
    tasks: int


Instruction = Deliver | Discard | Copy | Revoke | Send | Propose | TierResult | Vanished | Reread | Progress


class Ledger(Protocol):
    """The reads of the local replica that dispatching needs. `KeyService`, the ledger's client, provides them."""

    @property
    def session(self) -> int | None: ...

    def executed(self, keys: Sequence[int]) -> list[bool]: ...

    def claims_among(self, keys: Sequence[int]) -> list[Claim]: ...

    def sessions(self) -> list[SessionView]: ...

    def doubts_ended(self) -> int:
        """Return a counter that increases whenever a task of unknown outcome (*in doubt*) is resolved."""


class Slots(Protocol):
    """The executor's free capacity. `quorate.executor.Capacity` provides it."""

    def room(self, handler: str, kind: str) -> int:
        """Return how many more tasks could start now."""

    def reserve(self, handler: str, kind: str, count: int) -> None:
        """Subtract tasks that are about to start from the free capacity."""

    def mean_s(self, handler: str, kind: str) -> float:
        """Return the expected run time of one task."""

    def group(self, handler: str, kind: str) -> Hashable:
        """Return a value that is equal for tasks that compete for the same slots."""

    def is_long(self, handler: str, kind: str) -> bool: ...


class NodeState(Protocol):
    """The current state of the node that dispatches."""

    @property
    def rules(self) -> OperatorRules: ...

    @property
    def orders(self) -> OrderTable:
        """The table that says in which order the tasks that share an order key run."""

    @property
    def in_flight(self) -> Container[int]:
        """The keys that were delivered here and are neither completed nor given back."""

    def keys_from(self, assignment_id: AssignmentId) -> Collection[int]:
        """Return the keys in flight that came from this assignment or loan."""

    def peers(self) -> Collection[str]:
        """Return the addresses of the connected nodes."""

    def is_paused(self, queue: QueueId) -> bool: ...

    def can_run(self, queue: QueueId) -> bool:
        """Return whether this node has the queue's handler, in a version that should take its tasks."""

    def rename(self, queue: QueueId) -> tuple[Rename, str] | None:
        """Return the `Rename` of the queue's handler and the new handler's lane (cost class), or None.

        A rename applies only once no node has a handler with the old name.
        """

    def cancellations(self) -> int:
        """Return a number that changes whenever tasks are cancelled."""
