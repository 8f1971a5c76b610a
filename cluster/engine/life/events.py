"""The events that `TaskLife`, the state machine for claimed tasks, receives from the code that performs its I/O.

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates. There, a *claim* gives one *session* (a
node's leased membership) the right to run a key, and a *mark* records the key as *executed*: finished, with any
outcome. A *check* is a handler's function that reports whether an earlier attempt took effect. A key is *in doubt* if
its check cannot tell and an operator must decide. The *fast path* runs first attempts of at-least-once tasks without a
claim. Most events answer an instruction from `instructions.py`, such as `Claim` or `Fail`.

The guarantees depend on each event being sent only as documented. The ledger's answers come with the requested keys, in
the same order. A ledger call whose outcome is unknown produces no event: it is repeated until it is answered, and its
keys do not advance in the meantime (`ledger_calls.py`).
"""

from __future__ import annotations

from collections.abc import Container, Sequence, Set
from dataclasses import dataclass

from quorate.cluster.engine.life.claimed_task import Record, RunEnd
from quorate.cluster.values.log.records import Source
from quorate.consensus import ClaimAnswer, ExecuteAnswer
from quorate.executor import Answer


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordsArrived:
    """Dispatched records that are to be claimed."""

    records: Sequence[Record]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsAdopted:
    """Running or queued tasks that move from the fast path to `TaskLife`, without a claim so far.

    Send this event:

    - when such a run ends without success: before `RunsEnded`, after removing all its records from `FastPath`;
    - when a record that must be claimed arrives for a key that is running without a claim;
    - with `is_revoked`, for all tasks of a revoked partition that are still running.
    """

    records: Sequence[Record]
    is_revoked: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimAnswered:
    """The answers to `Claim`. `doubted` are the keys that were refused as HELD because they are in doubt."""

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
    """The answers to `Fail`. `owns` is true if this session held the claim, which has now ended."""

    keys: Sequence[int]
    owns: Sequence[bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseAnswered:
    """The answers to `Release`. `owns` is as in `FailAnswered`."""

    keys: Sequence[int]
    owns: Sequence[bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class DoubtAnswered:
    """The answer to `Doubt`. `doubted` are the keys that are now in doubt."""

    keys: Sequence[int]
    doubted: Set[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckAnswered:
    """The answer to `Check`. It is UNKNOWN if the check timed out, raised an exception or could not be run."""

    key: int
    answer: Answer
    why: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsSucceeded:
    """Runs that succeeded. `results` has one item per key, or is empty."""

    keys: Sequence[int]
    results: Sequence[bytes] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RunsEnded:
    """Runs that did not succeed and have certainly stopped.

    The next attempt may start immediately, so report a timed-out thread only after it has stopped. RETURNED means that
    the run never started, and CANCELLED that it did.
    """

    endings: Sequence[RunEnd]


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteAcked:
    """Kafka has acknowledged a result, or all in-sync replicas have acknowledged a retry or a dead record."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Revoked:
    """This node's ownership of a partition, or a loan of tasks from another node, has ended.

    None of the tasks from that assignment or loan starts any more. Its runs without a claim come as `RunsAdopted`.
    """

    assignment_id: tuple[Source, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionOpened:
    """The node has a new session, and the ledger has closed all its earlier ones. Also sent at startup."""

    session: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseChanged:
    """The lease was renewed, or, if `is_held` is false, has only enough time left to kill the running tasks."""

    is_held: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Stopping:
    """The node is stopping. Running tasks may finish, and tasks that have not started are given back."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CancelsChanged:
    """All keys that are being cancelled. The sender itself interrupts their runs.

    Send this event on every change, before the node acknowledges the cancellation.
    """

    keys: Container[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class FastPathBusy:
    """Whether tasks are in flight on the fast path, each time that changes.

    A task that is suspected of killing its node waits until they have ended.
    """

    is_busy: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Tick:
    """The time that `TaskLife.next_due` returned has been reached."""


Event = (
    RecordsArrived
    | RunsAdopted
    | ClaimAnswered
    | MarkAnswered
    | FailAnswered
    | ReleaseAnswered
    | DoubtAnswered
    | CheckAnswered
    | RunsSucceeded
    | RunsEnded
    | WriteAcked
    | Revoked
    | SessionOpened
    | LeaseChanged
    | Stopping
    | CancelsChanged
    | FastPathBusy
    | Tick
)
