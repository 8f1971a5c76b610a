"""The events and instructions of the fast path (`fast_path.py`).

The *fast path* runs the first attempt of an at-least-once task without first asking the other nodes for a *claim*, the
exclusive right to run it. It is a state machine that performs no I/O. An `Event` tells it what has happened, and it
returns each next step as an `Instruction` for the node to carry out. A task that succeeds goes through these steps:

    event        instruction
    Delivered    Run             run the task that was read from Kafka
    Done         StoreResults    write the task's result to Kafka, if it has one
    Stored       Mark            record in the ledger that the task has finished
    Marked       Complete        allow the offset of its Kafka record to be committed

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates, and a *mark* is its entry for a task
that has finished, with any outcome. A node appears in the ledger as its *session*, a leased membership.

Most events and instructions carry many tasks as parallel lists (*columns*), so a task costs only a few dictionary
operations. At 100,000 tasks per second, one object per task and step would exceed the whole time budget. Rare cases,
such as failures and purges, are handled key by key.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from quorate.cluster.values.formats.envelope import Columns
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.cluster.values.log.topics import QUEUES
from quorate.executor import Level, Task

LEVELS = dict(zip(QUEUES, map(int, Level), strict=True))  # the executor's level for each priority name


class Ending(enum.Enum):
    """The ways in which a run can end other than by succeeding.

    After FAILED or DIED, the task is claimed and `task_life.py` takes over. The same happens after MISSING if other
    workers of this node have the handler. Otherwise MISSING is treated as RETURNED.
    """

    FAILED = "failed"
    CANCELLED = "cancelled"
    DIED = "died"  # its worker died during the run; handled like FAILED
    LOST = "lost"  # it may have run, but its outcome was lost; running it again does not count as an attempt
    RETURNED = "returned"  # never started: it is dispatched again, which does not count as an attempt
    MISSING = "missing"  # never started: the worker does not have its handler
    EXPIRED = "expired"  # never started, and never will


@dataclass(frozen=True, slots=True, kw_only=True)
class Drop:
    """Do not run the task: mark it with `outcome`, then complete its offset."""

    outcome: str = "cancelled"


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetter:
    """The task can never run: dead-letter it, mark it as dead, then complete its offset."""

    reason: str


Disposal = Drop | DeadLetter  # what to do with a record instead of running it


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivered:
    """Decoded Kafka records of one queue are ready to run. The ledger has no mark for any of them.

    Attributes:
        origin: The queue and partition that the records came from.
        keys: The key of each record. `offsets`, `values` and `columns` are in the same order.
        values: The encoded tasks.
        columns: The decoded fields of the tasks.
        disposals: By key, what to do with each task that must not run.
        expires_ms: By key, the expiry time of each task that has one. `traces` and `metadata` work the same way.
        stored_s: When the first record was stored, on the monotonic clock.
    """

    origin: RecordOrigin
    keys: Sequence[int]
    offsets: Sequence[int]
    values: Sequence[bytes]
    columns: Columns
    disposals: Mapping[int, Disposal] = field(default_factory=dict)
    expires_ms: Mapping[int, int] = field(default_factory=dict)
    traces: Mapping[int, str] = field(default_factory=dict)
    metadata: Mapping[int, bytes] = field(default_factory=dict)
    stored_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Undecodable:
    """A record that is not a valid task. It is dead-lettered without a mark, as its key may belong to another task."""

    raw_key: bytes
    value: bytes
    reason: str
    origin: RecordOrigin
    offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Done:
    """Runs that succeeded. `results` has one item per key, or is empty."""

    keys: Sequence[int]
    results: Sequence[bytes] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RunAborted:
    """One run ended in a way that the fast path handles itself: CANCELLED, EXPIRED, LOST or RETURNED."""

    key: int
    ending: Ending


@dataclass(frozen=True, slots=True, kw_only=True)
class Stored:
    """Kafka has acknowledged the results or dead records of these keys."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Marked:
    """A quorum has committed the marks of these keys."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Overtaken:
    """The ledger refused the marks: the session that sent them was closed, and another has since claimed the keys.

    The fast path responds by marking the keys again, under the node's current session.
    """

    keys: Sequence[int]
    outcome: str


Event = Delivered | Undecodable | Done | RunAborted | Stored | Marked | Overtaken


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """Run these tasks. Each task's `seq` is its key, because a node never runs a key twice concurrently."""

    tasks: Sequence[Task]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreResults:
    """Write the results, retrying until Kafka acknowledges them, and then report `Stored`."""

    keys: Sequence[int]
    results: Sequence[bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreDead:
    """Write a record to the dead-letter topic, retrying until Kafka acknowledges it, and then report `Stored`.

    For an `Undecodable` record, `key` and `queue` are None and there is nothing to mark. Once that record is written,
    do not report `Stored`, but carry out the instruction in `complete`.
    """

    key: int | None
    raw_key: bytes
    value: bytes
    reason: str
    complete: Complete | None = None
    queue: QueueId | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Mark:
    """Propose the marks until a quorum has committed them, and then report `Marked` or `Overtaken`."""

    keys: Sequence[int]
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Complete:
    """Allow these offsets to be committed.

    `origin` identifies the partition assignment, or the loan of records from another node, under which they were
    delivered. The instruction has no effect once that has ended.
    """

    origin: RecordOrigin
    offsets: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveBack:
    """Dispatch these unfinished records again. This node has nothing in progress for them."""

    origin: RecordOrigin
    offsets: Sequence[int]


Instruction = Run | StoreResults | StoreDead | Mark | Complete | GiveBack
