"""The instructions that `TaskLife`, the state machine for claimed tasks, returns to the code that performs its I/O.

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates. There, a *claim* gives one *session* (a
node's leased membership) the right to run a key, and a *mark* records the key as *executed*: finished, with any
outcome. A *check* is a handler's function that reports whether an earlier attempt took effect.

The guarantees depend on each instruction being carried out as documented. The caller answers it with the event that its
docstring names, for each of its keys. `TaskLife` does nothing with a key until then, so an unanswered instruction
stalls the task but cannot violate a guarantee. Instructions from several events may be batched, as long as those of
each key stay in order.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorate.cluster.engine.life.fast_path_events import Complete as Complete
from quorate.cluster.engine.life.fast_path_events import GiveBack as GiveBack
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Outcome
from quorate.executor import Task

Pair = tuple[int, int]  # a key and an attempt number


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """Claim these `(key, after)` pairs, and answer with `ClaimAnswered`. `after` is the last failed attempt, or 0.

    Repeat the call under its ID until the answer is known. If the session was closed, call again in the next session.
    If the ledger has forgotten the ID, a new call finds the key HELD by this session. That attempt never started, and
    `TaskLife` releases it.
    """

    pairs: Sequence[Pair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """Run these tasks, and answer with `RunsSucceeded` or `RunsEnded`.

    No task may start after the lease of `session` may have ended; it is RETURNED instead. The batch carries that
    deadline, and the worker checks its clock immediately before each start. If the node has a new session by now, the
    deadline counts as passed, whatever the new lease. A worker that has lost contact with its node exits at the
    deadline. Workers send each outcome immediately, so that it survives their death.
    """

    tasks: Sequence[Task]
    session: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """Run the checks of these tasks in a worker, with a timeout, and answer with `CheckAnswered`.

    Any failure of a check is UNKNOWN. A task's `attempt` is that of the current claim, and the check concerns the
    earlier attempts. `seq` is the claimed key, whereas `key` may be that of the dead task that is being retried.
    """

    tasks: Sequence[Task]


@dataclass(frozen=True, slots=True, kw_only=True)
class Stop:
    """Stop runs whose claims are lost or about to be, and answer with `RunsSucceeded` or `RunsEnded` as usual.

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

    The record is a copy with `after` set to `attempt`, due in `after_s`, and with this attempt added to its history.
    The failure counts under `rule` if `is_counted`, and uses no attempt otherwise. `deaths` replaces the record's count
    of the node deaths that the task may have caused.


    `Fail` follows only after `WriteAcked`. In the opposite order, a crash between the two would lose the task.
    """

    key: int
    attempt: int
    after_s: float
    is_counted: bool
    error: str
    rule: str = ""
    deaths: int = 0
    next_arguments: bytes | None = None  # replace the arguments in the copy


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

    Propose the marks until a quorum commits them. The attempt identifies the claim, so a later session may do so.
    """

    pairs: Sequence[Pair]
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MarkUnclaimed:
    """Like `MarkClaimed`, for tasks that ran without a claim."""

    keys: Sequence[int]
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Fail:
    """End the claims of these failed `(key, attempt)` pairs, and answer with `FailAnswered`.

    Repeat the call under its ID until the answer is known, or make a new call. A new call returns False for a claim
    that has already ended, and `TaskLife` then claims the key again to learn its state. If the session was closed,
    call again in the next session.
    """

    pairs: Sequence[Pair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Release:
    """Release `(key, attempt)` claims that never started, and answer with `ReleaseAnswered`. Repeat like `Fail`."""

    pairs: Sequence[Pair]


@dataclass(frozen=True, slots=True, kw_only=True)
class Doubt:
    """Leave it to an operator whether a task took effect, and answer with `DoubtAnswered`.

    Repeat like `Fail`. `why` is the check's last message.
    """

    key: int
    why: str


Instruction = (
    Claim
    | Run
    | Check
    | Stop
    | StoreResults
    | StoreRetry
    | StoreDead
    | MarkClaimed
    | MarkUnclaimed
    | Fail
    | Release
    | Doubt
    | Complete
    | GiveBack
)


class InstructionBuffer:
    """Batches the instructions for one event. No key appears in two of them, so their order does not matter."""

    __slots__ = (
        "checks",
        "claimed_marks",
        "claims",
        "completed",
        "fails",
        "releases",
        "results",
        "runs",
        "stops",
        "unbatched",
        "unclaimed_marks",
    )

    def __init__(self) -> None:
        self.claims: list[Pair] = []
        self.runs: list[Task] = []
        self.checks: list[Task] = []
        self.stops: list[int] = []
        self.results: list[tuple[int, bytes]] = []
        self.claimed_marks: dict[str, list[Pair]] = {}
        self.unclaimed_marks: dict[str, list[int]] = {}
        self.fails: list[Pair] = []
        self.releases: list[Pair] = []
        self.completed: dict[RecordOrigin, list[int]] = {}
        self.unbatched: list[StoreRetry | StoreDead | Doubt | GiveBack] = []

    def instructions(self, session: int) -> list[Instruction]:
        """Return the batched instructions. `session` is the current session, under which all runs start."""
        out: list[Instruction] = list(self.unbatched)
        if self.stops:
            out.append(Stop(keys=self.stops))
        if self.releases:
            out.append(Release(pairs=self.releases))
        if self.results:
            keys, results = zip(*self.results, strict=True)
            out.append(StoreResults(keys=keys, results=results))
        out += (MarkClaimed(pairs=pairs, outcome=outcome) for outcome, pairs in self.claimed_marks.items())
        out += (MarkUnclaimed(keys=keys, outcome=outcome) for outcome, keys in self.unclaimed_marks.items())
        if self.fails:
            out.append(Fail(pairs=self.fails))
        out += (Complete(origin=origin, offsets=offsets) for origin, offsets in self.completed.items())
        if self.claims:
            out.append(Claim(pairs=self.claims))
        if self.checks:
            out.append(Check(tasks=self.checks))
        if self.runs:
            out.append(Run(tasks=self.runs, session=session))
        return out
