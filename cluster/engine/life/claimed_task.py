"""The state of a claimed task: its record, the terms of its handler, and the step that it is waiting for.

A task is *claimed* when the ledger must agree to its run before it starts. `record_sorter.py` decides which tasks are.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.engine.life.fast_path_events import Ending
from quorate.cluster.values.records import RecordPlace
from quorate.executor import Guarantee, Task
from quorate.executor.retries import DEATHS

HISTORY_MAX = 12  # words told to one task, for those who ask how it came to where it is
SUSPECT_DEATHS = 2  # a task that was in flight during this many node deaths runs in isolation


@dataclass(frozen=True, slots=True, kw_only=True)
class Terms:
    """What is promised of a record: its handler's word, or what the submit said instead. One object serves all records that share it.

    `is_always_checked`: also before the first run (`check_when="always"`). `settle_s`: of a check that only observes, how long the effect
    of an attempt that has ended may still be on its way. `deaths_max`: the task is dead-lettered after this many deaths
    of its node, the last of them in isolation.
    """

    guarantee: Guarantee
    is_always_checked: bool = False
    settle_s: float = 0.0
    deaths_max: int = DEATHS


class Record(NamedTuple):
    """A task record as it was read from Kafka.

    Attributes:
        task: The run to start, without its attempt number.
        after: The failed attempt that produced this record, or 0 for the first record.
        value: The record's bytes, from which copies are made.
        deaths: Node deaths that the task may have caused before this record was claimed.
        retry_of: The key of the dead task that an operator retried as this one, or 0.
        released: The attempts up to this one did not end with a node death, according to the ledger.
    """

    task: Task
    after: int
    place: RecordPlace
    offset: int
    terms: Terms
    value: bytes = b""
    deaths: int = 0
    retry_of: int = 0
    released: int = 0

    @property
    def is_suspect(self) -> bool:
        """Whether the task is suspected of killing its node (see `isolation.py`)."""
        return self.deaths >= SUSPECT_DEATHS


class State(enum.Enum):
    """What a task waits for. In each there is exactly one thing under way, so that a word which fits no state is an old one."""

    SUSPECTED = "waiting to run in isolation"  # without a claim
    CLAIMING = "claiming"
    SETTLING = "settling"  # before a check: when it is asked
    CHECKING = "checking"
    RUNNING = "running"
    STORING_RESULT = "storing its result"
    STORING_RETRY = "storing its retry"
    STORING_DEAD = "storing it as dead"
    EXECUTING = "being marked"
    FAILING = "failing"
    RELEASING = "releasing"
    DOUBTING = "becoming doubted"


class Ended(NamedTuple):
    """How a run ended that did not succeed. `retry_after_s`: the policy of retries, asked about a FAILED or DIED one; None: no more.
    `rule`: of that policy, under which the failure counts. `why`: there is no more, when `error` does not say it all. `classes`: of what
    was raised. `next_arguments`: replace the task's arguments if it is retried."""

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
    """`attempt` and `session` name the claim that it holds or held last; attempt 0: it runs without one."""

    record: Record
    state: State = State.CLAIMING
    attempt: int = 0
    session: int = 0
    claims: int = 0  # attempts that this process got for the record: none of them ended with its death
    outcome: str = ""  # of the mark that is under way, or follows the dead record that is being stored
    asked: int = 0  # how often, in the present wait
    asked_since: float = 0.0
    due: float = 0.0  # while SETTLING
    error: str = ""
    is_recovered: bool = False  # the attempt before this one ended unseen
    is_resolved: bool = False  # an operator has said that none before this one had its effect
    is_gone: bool = False  # its partition was revoked: the next owner reads the record too
    is_stopped: bool = False  # while RUNNING: it was told to end
    is_claiming: bool = False  # while RUNNING: the claim of a run that began without one is under way
    is_unwanted: bool = False  # it is being cancelled
    is_orphaned: bool = False  # while RELEASING: the answer to this claim was lost
    is_superseded: bool = False  # of a run without a claim: another has the key by now
    pending: Ended | bytes | None = None  # the run ended before that claim was answered: how; bytes: a result
    doubles: list[Record] = field(default_factory=list)  # further records of the key
    history: deque[tuple[State, str]] = field(default_factory=lambda: deque(maxlen=HISTORY_MAX))

    @property
    def key(self) -> int:
        return self.record.task.key

    @property
    def lost_attempts(self) -> int:
        """Return how many claims of this record ended with the session of another process."""
        known = max(self.record.after, self.record.released)
        return max(0, self.attempt - known - self.claims) if self.is_recovered else 0

    @property
    def may_have_run(self) -> bool:
        """An attempt before this one may have had its effect."""
        return self.is_recovered or self.record.after > 0
