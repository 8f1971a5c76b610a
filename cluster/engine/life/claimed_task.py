"""The state that a node keeps for a task that needs a claim: its Kafka record, its guarantee, and its current step.

Some tasks, such as retries and exactly-once tasks, need permission to run (`record_classifier.py` has the rules). The
node requests this permission, a *claim*, from the *ledger*, the state that Raft replicates. Each claim starts a
numbered *attempt*. The node then runs the task, stores its outcome, and marks it as finished in the ledger.
`ClaimedTask` follows one task through these steps, which `State` lists.

An attempt can be interrupted, for example by the death of its node. The next node to claim the task has two questions:

- Did the interrupted attempt take effect? A handler can provide a function that finds out, called its *check*.
  If the check keeps answering unknown, an operator must decide.
- Did the task kill the node? `Record` counts such deaths, so that a task that keeps causing them is dead-lettered.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.engine.life.fast_path_events import Ending
from quorate.cluster.values.log.records import RecordOrigin
from quorate.executor import Guarantee, Task
from quorate.executor.retries import DEATHS

HISTORY_MAX = 12  # events kept per task, for debugging
SUSPECT_DEATHS = 2  # a task that was in flight during this many node deaths may be their cause


@dataclass(frozen=True, slots=True, kw_only=True)
class Terms:
    """A task's delivery guarantee and the options that go with it. Records with equal terms share one instance.

    Attributes:
        is_always_checked: Whether the check also runs before the first attempt (`check_when="always"`).
        settle_s: How long to wait before the check, so that the previous attempt's effect has become visible.
        deaths_max: The number of node deaths after which the task is dead-lettered.
    """

    guarantee: Guarantee
    is_always_checked: bool = False
    settle_s: float = 0.0
    deaths_max: int = DEATHS


class Record(NamedTuple):
    """A task record as it was read from Kafka.

    Attributes:
        task: The task to pass to the executor, still without an attempt number.
        failed_attempt: For a retry, the number of the attempt that it follows. It is 0 in the task's first record.
        origin: The queue and partition that the record came from.
        value: The record's bytes, from which copies are made.
        deaths: The number of node deaths that the task may have caused before this record was claimed.
        retry_of: The key of the dead task that an operator retried as this one, or 0.
        last_harmless_attempt: The ledger shows that no attempt up to this number ended in the death of its node.
    """

    task: Task
    failed_attempt: int
    origin: RecordOrigin
    offset: int
    terms: Terms
    value: bytes = b""
    deaths: int = 0
    retry_of: int = 0
    last_harmless_attempt: int = 0

    @property
    def is_suspect(self) -> bool:
        """Whether the task may be killing its nodes, because it was in flight during `SUSPECT_DEATHS` node deaths."""
        return self.deaths >= SUSPECT_DEATHS

    @property
    def needs_isolation(self) -> bool:
        """Whether one more node death would dead-letter the task.

        It must then run apart from other suspects, so that it is not blamed for a death they cause (`isolation.py`).
        """
        return self.deaths + 1 >= self.terms.deaths_max


class State(enum.Enum):
    """The step that a task is waiting for. Only one step is in progress, so an event for another state is stale."""

    SUSPECTED = "waiting for its turn as a suspect"  # see `Record.is_suspect`; the task has no claim yet
    CLAIMING = "claiming"
    SETTLING = "settling"  # waiting until its check is due
    CHECKING = "checking"
    RUNNING = "running"
    STORING_RESULT = "storing its result"
    STORING_RETRY = "storing its retry"
    STORING_DEAD = "storing it as dead"
    MARKING = "being marked"  # the ledger is recording that the task has finished, with any outcome
    FAILING = "failing"  # the ledger is recording that the attempt failed
    RELEASING = "releasing"  # the ledger is ending the claim, so that the task can be claimed again
    DOUBTING = "becoming doubted"  # the ledger is recording that an operator must decide if the task took effect


class RunEnd(NamedTuple):
    """The end of a run that did not succeed.

    Attributes:
        key: The task's ID.
        retry_after_s: If `ending` is FAILED or DIED, the delay before the retry, or None if there is no retry.
        rule: The name of the retry policy's rule that matched the exception, or "" for the main policy.
        why: The reason why there is no retry, if `error` does not explain it.
        classes: The class names of the raised exception.
        next_arguments: The arguments for the retry, if they replace the task's own.
    """

    key: int
    ending: Ending
    error: str = ""
    retry_after_s: float | None = None
    rule: str = ""
    why: str = ""
    classes: Sequence[str] = ()
    next_arguments: bytes | None = None


@dataclass(slots=True, kw_only=True)
class ClaimedTask:
    """One task's state.

    `attempt` and `session` identify its current or last claim; attempt 0 means it has none. A *session* is a node's
    leased membership in the ledger.

    A task can also get here while it is already running. First runs of at-least-once tasks usually start without a
    claim. If the node loses the task's Kafka partition during such a run, it claims the task then (`is_claiming`), so
    that the partition's next owner does not start it too.
    """

    record: Record
    state: State = State.CLAIMING
    attempt: int = 0
    session: int = 0
    claims: int = 0  # how many claims this process has been granted for the record
    outcome: str = ""  # while MARKING or STORING_DEAD: the outcome to mark the task with
    unknown_answers: int = 0  # how often the check has answered unknown since `checking_since`
    checking_since: float = 0.0
    due: float = 0.0  # while SETTLING: when to run the check
    error: str = ""
    is_recovered: bool = False  # the previous attempt ended without a recorded outcome
    is_resolved: bool = False  # an operator has confirmed that no earlier attempt took effect
    is_partition_revoked: bool = False  # this node has lost the partition, so its next owner reads the record too
    is_stopped: bool = False  # while RUNNING: the run has been told to stop
    is_claiming: bool = False  # while RUNNING: the run started without a claim, and one is being requested
    is_being_cancelled: bool = False
    is_orphaned: bool = False  # while RELEASING: the claim was granted but its answer was lost, so nothing ran
    is_superseded: bool = False  # the claim that was requested during the run (`is_claiming`) was refused
    pending: RunEnd | bytes | None = None  # the failure or result of a run that ended before its claim was answered
    duplicates: list[Record] = field(default_factory=list)  # further Kafka records of the same task
    history: deque[tuple[State, str]] = field(default_factory=lambda: deque(maxlen=HISTORY_MAX))

    @property
    def key(self) -> int:
        return self.record.task.key

    @property
    def lost_attempts(self) -> int:
        """The number of this record's attempts that were lost because the node that had claimed them died.

        For example, a retry record follows attempt 2, and this process gets attempt 5 with its first claim. Attempts 3
        and 4 were then lost, unless `Record.last_harmless_attempt` rules them out.
        """
        last_ruled_out = max(self.record.failed_attempt, self.record.last_harmless_attempt)
        return max(0, self.attempt - last_ruled_out - self.claims) if self.is_recovered else 0

    @property
    def may_have_run(self) -> bool:
        """Whether an earlier attempt may have taken effect."""
        return self.is_recovered or self.record.failed_attempt > 0
