"""The events that `TaskLife` receives from the code that performs its I/O.

Most events answer one of the instructions in `instructions.py`. The delivery guarantees hold only if each event is sent
exactly as its docstring says.

In the ledger's answers, `answers` and `owns` have one item for each of `keys`, in the same order. A ledger call whose
outcome is unknown produces no event. It is repeated until it is answered, and its keys wait (`ledger_calls.py`).
"""

from __future__ import annotations

from collections.abc import Container, Sequence, Set
from dataclasses import dataclass

from quorate.cluster.node.lifecycle.live_task import Record, RunEnd
from quorate.cluster.values.log.records import Source
from quorate.consensus import ClaimAnswer, ExecuteAnswer
from quorate.executor import Answer


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordsArrived:
    """The dispatcher has chosen these records: at least one, and all from the queues of one handler."""

    records: Sequence[Record]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunAdopted:
    """A worker has moved here with a run that its previous host started, and that may have ended since.

    Send this only while the ledger has the claim `attempt` of `session`, and only after `SessionOpened`. `is_stopped`
    is true if the run was being interrupted.
    """

    record: Record
    attempt: int
    session: int
    is_recovered: bool
    is_stopped: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimAnswered:
    """The answers to `Claim`.

    The ledger answers `HELD` both for a key that a session holds and for one in doubt. `doubted` has those in doubt.
    """

    keys: Sequence[int]
    answers: Sequence[ClaimAnswer]
    doubted: Set[int] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class MarkAnswered:
    """The answers to `MarkClaimed` or `MarkUnclaimed`. `outcome` is the outcome that was proposed."""

    keys: Sequence[int]
    answers: Sequence[ExecuteAnswer]
    outcome: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailAnswered:
    """The answers to `Fail`, which ends the claims of failed attempts.

    For each key, `owns` says whether this session still held the claim, so that the call ended it.
    """

    keys: Sequence[int]
    owns: Sequence[bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseAnswered:
    """The answers to `Release`, which gives up claims whose attempts never started. `owns` is as in `FailAnswered`."""

    keys: Sequence[int]
    owns: Sequence[bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class DoubtAnswered:
    """The answer to `Doubt`. `doubted` are the keys that are now in doubt."""

    keys: Sequence[int]
    doubted: Set[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckAnswered:
    """The answer to `Check`. It is UNKNOWN if the check timed out, raised an exception or is not loaded."""

    key: int
    answer: Answer
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class PermitsGranted:
    """The answer to `AwaitPermits`: these tasks now have their permits."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsAcknowledged:
    """These runs have started on a worker, and must never be repeated. Send this before their outcomes."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsLasted:
    """These runs on a worker may outlive this node, so any that started without a claim now needs one."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsSucceeded:
    """Runs that succeeded. `results` has one item per key, or is empty."""

    keys: Sequence[int]
    results: Sequence[bytes] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsEnded:
    """Runs that did not succeed and have certainly stopped.

    The next attempt may start immediately, so report a timed-out thread only after it has stopped. For a run that was
    withdrawn, use `Ending.RETURNED` only if it never started, and `Ending.CANCELLED` if it was interrupted.
    """

    endings: Sequence[RunEnd]


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteAcked:
    """Kafka has stored the result, the retry or the dead-letter record of each key.

    A retry or dead-letter record counts as stored only when all in-sync replicas have acknowledged it.
    """

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Revoked:
    """This node's ownership of a partition, or a loan of tasks from another node, has ended.

    No further task from it may start. `assignment_id` identifies the loan, or the period in which this node owned the
    partition.
    """

    assignment_id: tuple[Source, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionOpened:
    """The node has a new session, and the ledger has closed all its earlier ones. Also sent at startup."""

    session: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseChanged:
    """The node has gained or lost its lease.

    `is_held` becomes false shortly before the lease expires, while there is still time to kill the running tasks.
    """

    is_held: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Stopping:
    """The node is stopping. Running tasks may finish, and tasks that have not started are given back."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CancelsChanged:
    """The set of keys that are being cancelled is now `keys`. The sender, not `TaskLife`, interrupts their runs.

    Send this event on every change, before the node acknowledges the cancellation.
    """

    keys: Container[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Cleared:
    """The answer to `Clear`."""

    key: int
    attempt: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerHeard:
    """The tasks run on a worker, which was alive at `at_s`. A probation now ends only with a later such event."""

    at_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Tick:
    """The time that `TaskLife.next_due` returned has been reached."""


Event = (
    RecordsArrived
    | RunAdopted
    | WorkerHeard
    | ClaimAnswered
    | MarkAnswered
    | FailAnswered
    | ReleaseAnswered
    | DoubtAnswered
    | CheckAnswered
    | PermitsGranted
    | RunsAcknowledged
    | RunsLasted
    | RunsSucceeded
    | RunsEnded
    | WriteAcked
    | Revoked
    | SessionOpened
    | LeaseChanged
    | Stopping
    | CancelsChanged
    | Cleared
    | Tick
)
