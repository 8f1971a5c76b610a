"""The instructions that `TaskLife` returns to the code that performs its I/O.

The caller answers each instruction with the event that its docstring names, for each of its keys. `TaskLife` does
nothing with a key until then, so an unanswered instruction stalls the task but cannot violate a delivery guarantee.
The guarantees do depend on each instruction being carried out as documented. Instructions from several events may be
batched, as long as those of each key stay in order.

`Claim`, `Fail`, `Release` and `Doubt` are calls to the ledger, whose answers can be lost. Each call has an ID. Repeat
the call with the same ID until its answer is known, so that the ledger does not apply it twice. If the session was
closed in the meantime, make the call again in the node's next session.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import ItemsView, Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter

from quorate.cluster.node.lifecycle.live_task import Record
from quorate.cluster.node.retries.retry_record import NO_SUSPICION, Suspicion
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Outcome
from quorate.executor import Task

Pair = tuple[int, int]  # a key and an attempt number
_ORIGIN, _OFFSET, _VALUE = attrgetter("origin"), attrgetter("offset"), attrgetter("value")


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """Claim the next attempt of each task, and answer with `ClaimAnswered`.

    Each pair is `(key, after)`, where `after` is the number of the task's last failed attempt, or 0.

    The ledger may forget a call's ID before the answer arrives. Make a new call then. If the first call was granted,
    the new one finds that this session already holds the key. `TaskLife` releases that claim, since nothing ran under
    it.
    """

    pairs: Sequence[Pair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """Run these tasks, and answer with `RunsSucceeded` or `RunsEnded`.

    `session` is 0 unless the tasks have a claim or units of a concurrency limit. Another node may get those once the
    lease of `session` has ended. If that would do harm, `Task.lease` is the session too, and these rules apply:

    - The worker checks its clock immediately before each start. After the deadline, the task does not start, and is
      reported as `Ending.RETURNED`.
    - If the node has a new session by now, the deadline counts as passed. The new session's lease does not extend it.
    - A worker that has lost contact with its node exits at the deadline.

    Workers send each outcome immediately, so that it is not lost if they die.
    """

    tasks: Sequence[Task]
    session: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """Run the checks of these tasks in a worker, with a timeout, and answer with `CheckAnswered`.

    If a check fails in any way, its answer is "unknown". If the executor returns it unstarted, `RunsEnded` reports that
    instead. `Task.attempt` is the number of the attempt that has just been claimed, and the check asks about the
    attempts before it.

    `Task.seq` is the claimed key, and `Task.key` is the key that the check asks about. They differ if an operator has
    retried a dead-lettered task under a new key, because the check must then ask about the original task.
    """

    tasks: Sequence[Task]


@dataclass(frozen=True, slots=True, kw_only=True)
class AwaitPermits:
    """Get the permits of these claimed tasks, and answer with `PermitsGranted`.

    If a task will get none, answer with `RunsEnded` and `Ending.RETURNED` or `Ending.EXPIRED`.
    """

    records: Sequence[Record]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReturnPermits:
    """Refund the permits of these tasks, because they must wait before they can run. There is no answer."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Stop:
    """Stop runs whose lease has ended or is about to, and answer with `RunsSucceeded` or `RunsEnded` as usual.

    Withdraw a run that has not started. Otherwise cancel it and kill it soon after, so that it ends before its
    session's lease. A run that succeeds first is reported as a success.
    """

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreResults:
    """Write the results, retrying until Kafka acknowledges them, and answer with `WriteAcked`."""

    keys: Sequence[int]
    results: Sequence[bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreRetry:
    """Write the record of the next attempt, retrying until all in-sync replicas have it, and answer with `WriteAcked`.

    The new record is a copy of the current one that follows `attempt` and has that attempt in its history. `Fail` is
    issued only after `WriteAcked`. In the opposite order, a crash between the two would lose the task.

    Attributes:
        attempt: The number of the attempt that has ended.
        after_s: The delay until the retry is due.
        is_counted: Whether the failure counts toward the task's retry limit.
        rule: The rule of the handler's retry policy under which the failure is counted.
        suspicion: What the new record says about the node deaths that the task may have caused.
        next_arguments: The arguments of the retry, or None to keep the current ones.
        next_after: The encoded keys of the tasks that the retry waits for.
    """

    key: int
    attempt: int
    after_s: float
    is_counted: bool
    error: str
    rule: str = ""
    suspicion: Suspicion = NO_SUSPICION
    next_arguments: bytes | None = None
    next_after: bytes = b""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreDead:
    """Write the task to the dead-letter topic, and answer with `WriteAcked` once all in-sync replicas have it.

    The record has the task's whole history, including this attempt and its `error`. `classes` are the class names of
    the raised exception, and `outcome` is the outcome with which the key will be marked.
    """

    key: int
    attempt: int
    reason: str
    error: str
    classes: Sequence[str] = ()
    outcome: str = Outcome.DEAD


@dataclass(frozen=True, slots=True, kw_only=True)
class MarkClaimed:
    """Mark these `(key, attempt)` pairs, and answer with `MarkAnswered`.

    Propose the marks until a quorum commits them. The attempt number identifies the claim, so the node can still
    propose them after it has opened a new session.
    """

    pairs: Sequence[Pair]
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MarkUnclaimed:
    """Like `MarkClaimed`, for tasks that ran without a claim."""

    keys: Sequence[int]
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Acknowledge:
    """Record that the runs of these `(key, attempt)` claims must never be repeated. No event answers this.

    Send it after any `Claim` of the same event. It has no effect unless the attempt is claimed.
    """

    pairs: Sequence[Pair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Fail:
    """End the claims of these failed `(key, attempt)` pairs, and answer with `FailAnswered`.

    It is also safe to repeat this call with a new ID. If the first call has already ended a claim, the second returns
    False for it, and `TaskLife` then claims the key again to learn its state.
    """

    pairs: Sequence[Pair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """Release `(key, attempt)` claims that never started, and answer with `ReleaseAnswered`.

    Like `Fail`, this call may be repeated with a new ID.
    """

    pairs: Sequence[Pair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Doubt:
    """Leave it to an operator whether a task took effect, and answer with `DoubtAnswered`.

    Like `Fail`, this call may be repeated with a new ID. `why` is the check's last message.
    """

    key: int
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Clear:
    """Record in the ledger that this attempt of a suspect has survived its probation, and answer with `Cleared`."""

    key: int
    attempt: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Complete:
    """Allow these offsets to be committed. This has no effect once the assignment or loan of `origin` has ended."""

    origin: RecordOrigin
    offsets: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveBack:
    """Dispatch these unfinished records again. This node has nothing in progress for them."""

    origin: RecordOrigin
    offsets: Sequence[int]


Instruction = (
    Claim
    | Run
    | Acknowledge
    | Check
    | AwaitPermits
    | ReturnPermits
    | Stop
    | StoreResults
    | StoreRetry
    | StoreDead
    | MarkClaimed
    | MarkUnclaimed
    | Fail
    | Release
    | Doubt
    | Clear
    | Complete
    | GiveBack
)


class InstructionBuffer:
    """Batches the instructions for one event. Their order matters only for `Acknowledge`."""

    def __init__(self) -> None:
        self.claims: list[Pair] = []
        self.runs: list[Task] = []
        self.unclaimed_runs: list[Task] = []
        self.checks: list[Task] = []
        self.stops: list[int] = []
        self.results: list[tuple[int, bytes]] = []
        self.claimed_marks: defaultdict[str, list[Pair]] = defaultdict(list)
        self.unclaimed_marks: defaultdict[str, list[int]] = defaultdict(list)
        self.acknowledgments: list[Pair] = []
        self.fails: list[Pair] = []
        self.releases: list[Pair] = []
        self.completed: list[Record] = []
        self.given_back: list[Record] = []
        self.unbatched: list[StoreRetry | StoreDead | Doubt | Clear | AwaitPermits | ReturnPermits] = []

    def instructions(self, session: int, in_flight_bytes: Counter[str]) -> list[Instruction]:
        """Return the batched instructions. `session` is the current session, under which all claimed runs start.

        The records that leave are subtracted from `in_flight_bytes`.
        """
        out: list[Instruction] = list(self.unbatched)
        if self.given_back:
            out += (
                GiveBack(origin=origin, offsets=offsets)
                for origin, offsets in _by_origin(self.given_back, in_flight_bytes)
            )
        if self.stops:
            out.append(Stop(keys=self.stops))
        if self.releases:
            out.append(Release(pairs=self.releases))
        if self.results:
            keys, results = zip(*self.results, strict=True)
            out.append(StoreResults(keys=keys, results=results))
        for outcome, pairs in self.claimed_marks.items():
            out.append(MarkClaimed(pairs=pairs, outcome=outcome))
        for outcome, unclaimed in self.unclaimed_marks.items():
            out.append(MarkUnclaimed(keys=unclaimed, outcome=outcome))
        if self.fails:
            out.append(Fail(pairs=self.fails))
        if self.completed:
            out += (
                Complete(origin=origin, offsets=offsets)
                for origin, offsets in _by_origin(self.completed, in_flight_bytes)
            )
        if self.claims:
            out.append(Claim(pairs=self.claims))
        if self.acknowledgments:
            out.append(Acknowledge(pairs=self.acknowledgments))
        if self.checks:
            out.append(Check(tasks=self.checks))
        if self.runs:
            out.append(Run(tasks=self.runs, session=session))
        if self.unclaimed_runs:
            out.append(Run(tasks=self.unclaimed_runs, session=0))
        return out


def _by_origin(records: Sequence[Record], in_flight_bytes: Counter[str]) -> ItemsView[RecordOrigin, list[int]]:
    """Return the records' offsets by origin, and subtract their size from `in_flight_bytes`."""
    offsets: dict[RecordOrigin, list[int]] = {}
    for origin, neighbors in groupby(records, _ORIGIN):  # neighbors usually share their origin, which is slow to hash
        group, handler = list(neighbors), origin.queue.handler
        offsets.setdefault(origin, []).extend(map(_OFFSET, group))
        if left := in_flight_bytes.pop(handler, 0) - size_of(group):
            in_flight_bytes[handler] = left
    return offsets.items()


def size_of(records: Iterable[Record]) -> int:
    return sum(map(len, map(_VALUE, records)))
