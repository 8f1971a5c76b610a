"""The state that a node keeps for a task in flight: its Kafka record, its guarantee and its current step."""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, NamedTuple

from quorate.cluster.node.lifecycle.suspects import NO_INTERRUPTION, Interruption
from quorate.cluster.node.retries.retry_record import NO_SUSPICION, Suspicion
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Outcome
from quorate.executor import Guarantee, Task
from quorate.executor.internal_api import DEATHS


@dataclass(frozen=True, slots=True, kw_only=True)
class Terms:
    """A task's delivery guarantee and the options that go with it. Records with equal terms share one instance.

    Attributes:
        is_always_checked: Whether the check also runs before the first attempt (`check_when="always"`).
        settle_s: How long to wait before the check, so that the previous attempt's effect has become visible.
        deaths_max: The least number of recorded node deaths after which the task can be dead-lettered.
        returns_none: Whether the handler has declared that it has no result.
    """

    guarantee: Guarantee
    is_always_checked: bool = False
    settle_s: float = 0.0
    deaths_max: int = DEATHS
    returns_none: bool = False


class Disposal(NamedTuple):
    """The outcome of a task that must not run. With `Outcome.DEAD`, the task is dead-lettered for `reason`."""

    outcome: Outcome
    reason: str = ""


NO_OPTIONS: Mapping[str, Any] = MappingProxyType({})


class Record(NamedTuple):
    """A task record as it was read from Kafka.

    Attributes:
        task: The task to pass to the executor, as attempt 1 and without a lease.
        failed_attempt: For a retry, the number of the attempt that it follows. It is 0 in the task's first record.
        origin: The queue and partition that the record came from.
        value: The record's bytes, from which copies are made.
        needs_claim: Whether the task must be claimed first.
        disposal: Set if the task must not run.
        retry_of: The keys of the dead tasks that operators retried in turn to create this one, newest first.
        suspicion: The node deaths that are stored in the record.
        interruption: The node deaths that the ledger has recorded since.
        submitted_ms: As in the envelope.
        options: As in the envelope.
    """

    task: Task
    failed_attempt: int
    origin: RecordOrigin
    offset: int
    terms: Terms
    value: bytes = b""
    needs_claim: bool = True
    disposal: Disposal | None = None
    retry_of: tuple[int, ...] = ()
    suspicion: Suspicion = NO_SUSPICION
    interruption: Interruption = NO_INTERRUPTION
    submitted_ms: int = 0
    options: Mapping[str, Any] = NO_OPTIONS


class State(enum.StrEnum):  # a StrEnum, because its hash is faster than that of an Enum
    """The step that a task is waiting for. Only one step is in progress, so an event for another state is stale."""

    SUSPECTED = "waiting for its probation as a suspect"  # the task has no claim yet (`suspects.py`)
    CLAIMING = "claiming"
    SETTLING = "settling"  # waiting until its check is due
    CHECKING = "checking"
    AWAITING_PERMIT = "waiting for its limits"  # it had no permit while it waited for its check
    RUNNING = "running"
    RUNNING_UNCLAIMED = "running without a claim"
    CLAIMING_RUN = "claiming while it runs"  # it started without a claim, and another node must not start it too
    STORING_RESULT = "storing its result"
    STORING_RETRY = "storing its retry"
    STORING_DEAD = "storing it as dead"
    MARKING = "being marked"  # the ledger is recording that the task has finished, with any outcome
    FAILING = "failing"  # the ledger is recording that the attempt failed
    RELEASING = "releasing"  # the ledger is ending the claim, so that the task can be claimed again
    DOUBTING = "becoming doubted"  # the ledger is recording that an operator must decide if the task took effect


IN_EXECUTOR = frozenset({State.RUNNING, State.RUNNING_UNCLAIMED, State.CLAIMING_RUN})  # running, or about to
_RECORDING = frozenset({State.STORING_RESULT, State.STORING_RETRY, State.STORING_DEAD, State.MARKING, State.FAILING})


class Ending(enum.Enum):
    """The ways in which a run can end other than by succeeding."""

    FAILED = "failed"
    CANCELLED = "cancelled"
    DIED = "died"  # its worker died during the run; handled like FAILED
    LOST = "lost"  # it may have run, but its outcome was lost; running it again does not count as an attempt
    RETURNED = "returned"  # never started: it is dispatched again, which does not count as an attempt
    MISSING = "missing"  # never started: no worker of this node has its handler
    EXPIRED = "expired"  # never started, and never will


class RunEnd(NamedTuple):
    """The end of a run that did not succeed.

    Attributes:
        key: The task's ID.
        retry_after_s: If `ending` is FAILED or DIED, the delay before the retry, or None if there is no retry.
        rule: The name of the retry policy's rule that matched the exception, or "" for the main policy.
        why: The reason why there is no retry, if `error` does not explain it.
        classes: The class names of the raised exception.
        next_arguments: The arguments for the retry, if they replace the task's own.
        next_after: The encoded keys of the tasks that the retry waits for.
    """

    key: int
    ending: Ending
    error: str = ""
    retry_after_s: float | None = None
    rule: str = ""
    why: str = ""
    classes: Sequence[str] = ()
    next_arguments: bytes | None = None
    next_after: bytes = b""


@dataclass(slots=True, eq=False)
class LiveTask:
    """One task's state. `attempt` and `session` identify its current or last claim, and are 0 if it has none.

    A run under a concurrency limit has the `session` of its lease even without a claim.
    """

    key: int
    record: Record
    state: State
    attempt: int = 0
    session: int = 0
    outcome: str = ""  # while MARKING or STORING_DEAD: the outcome to mark the task with
    unknown_answers: int = 0  # how often the check has answered unknown since `checking_since`
    checking_since: float = 0.0
    unchecked: tuple[int, ...] = ()  # while CHECKING: the keys still to be checked in this round
    unknown_why: str | None = None  # while CHECKING: the reason, if the answer for a key of this round was unknown
    due: float | None = None  # while SETTLING: when to run the check; while RUNNING: when its probation ends
    is_recovered: bool = False  # the previous attempt ended without a recorded outcome
    is_acknowledged: bool = False  # a run of this record has started, and must never be repeated
    is_resolved: bool = False  # an operator has confirmed that no earlier attempt took effect
    is_partition_revoked: bool = False  # this node has lost the partition, so its next owner reads the record too
    needs_lease: bool = False  # the run must stop before the lease of `session` ends
    is_stopped: bool = False  # the run has been told to stop
    is_being_cancelled: bool = False
    is_orphaned: bool = False  # while RELEASING: the claim was granted but its answer was lost, so nothing ran
    is_superseded: bool = False  # the claim that was requested during the run was refused
    pending: RunEnd | bytes | None = None  # the failure or result of a run that ended before its claim was answered
    duplicates: tuple[Record, ...] = ()  # further Kafka records of the same task

    @property
    def is_unrecorded(self) -> bool:
        """Whether a run has ended, and the ledger does not have its outcome yet."""
        if isinstance(pending := self.pending, RunEnd):
            return pending.ending not in (Ending.RETURNED, Ending.MISSING, Ending.EXPIRED)
        return pending is not None or self.state in _RECORDING

    @property
    def may_have_run(self) -> bool:
        """Whether an earlier attempt may have taken effect."""
        return self.is_recovered or self.record.failed_attempt > 0
