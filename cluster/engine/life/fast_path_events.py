"""The events and instructions of the fast path (`fast_path.py`).

The *fast path* runs first attempts of at-least-once tasks without a claim. A *key* is a task's integer ID. The *ledger*
is the state that Raft replicates. There, a *claim* gives one *session* (a node's leased membership) the right to run a
key, and a *mark* records the key as *executed*: finished, with any outcome. A record is *completed* when its offset may
be committed. A `RecordOrigin` is the queue and partition that records came from.

They carry batches as columns, so a task costs only a few dictionary operations. At 100,000 tasks per second, one object
per task and step would exceed the whole time budget. Rare cases, such as failures and purges, are handled key by key.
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
    """How a run ended without success. After FAILED, DIED or MISSING, the task leaves the fast path."""

    FAILED = "failed"
    CANCELLED = "cancelled"
    DIED = "died"  # its worker died during the run; handled like FAILED
    LOST = "lost"  # it may have run, but its outcome was lost; a rerun uses no attempt
    RETURNED = "returned"  # never started: dispatched again without using an attempt
    MISSING = "missing"  # never started: its handler is not on this node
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
    """Decoded records of one queue, as columns. None of their keys was executed.

    `disposals` has those that are not to run, by key. `expires_ms`, `traces` and `metadata` are also by key, and have
    only the tasks that set them. `stored_s` is when the first record was stored, on the monotonic clock.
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
    """One run ended without success or failure: CANCELLED, EXPIRED, LOST or RETURNED."""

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
    """The keys were not marked, because their session was closed and another session has since claimed them."""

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
    """Write a dead record, retrying until Kafka acknowledges it, and then report `Stored`.

    If the record is not a task, `key` and `queue` are None. There is then nothing to mark, so carry out `complete`
    instead.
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
    """Complete these offsets. This counts only within the period of ownership or the loan that `origin` names."""

    origin: RecordOrigin
    offsets: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveBack:
    """Dispatch these unfinished records again. This node has nothing in progress for them."""

    origin: RecordOrigin
    offsets: Sequence[int]


Instruction = Run | StoreResults | StoreDead | Mark | Complete | GiveBack
