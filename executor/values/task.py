"""The value types of the executor's API: tasks, their outcomes, lanes and limits. Statistics are in `stats.py`.

Tasks, samples and outcomes are named tuples, because hundreds of thousands are created per second and a frozen
dataclass costs five times as much.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, IntEnum, StrEnum
from typing import NamedTuple


class Resource(StrEnum):
    """The resource that a task mainly uses.

    Attributes:
        CPU: The task mostly computes.
        IO: The task mostly waits, for example for another machine.
    """

    CPU = "cpu"
    IO = "io"


class Lane(StrEnum):
    """A queue for tasks of similar cost. Lanes keep long tasks from delaying short ones.

    Attributes:
        CPU_SHORT: Short tasks that mostly compute.
        CPU_LONG: Long tasks that mostly compute.
        IO_SHORT: Short tasks that mostly wait for I/O.
        IO_LONG: Long tasks that mostly wait for I/O.
    """

    CPU_SHORT = "cpu-short"
    CPU_LONG = "cpu-long"
    IO_SHORT = "io-short"
    IO_LONG = "io-long"

    @property
    def is_long(self) -> bool:
        """Whether this is one of the two lanes for long tasks."""
        return self in (Lane.CPU_LONG, Lane.IO_LONG)

    @property
    def resource(self) -> Resource:
        """The resource that this lane's tasks mainly use."""
        return Resource.CPU if self in (Lane.CPU_SHORT, Lane.CPU_LONG) else Resource.IO


class LogForm(StrEnum):
    """The format of log lines.

    Attributes:
        TEXT: Plain text.
        JSON: One JSON object per line.
    """

    TEXT = "text"
    JSON = "json"


class Form(StrEnum):
    """The type of runner in which a task runs.

    Attributes:
        PROCESS: A process that runs one task at a time in its main thread, so the task can be measured exactly and
            killed safely.
        IO_PROCESS: The same, but in a larger pool of processes for blocking I/O.
        THREADS: A process with many threads, for blocking I/O in handlers that are declared thread-safe.
        LOOP: A process with an event loop, for `async def` handlers.
    """

    PROCESS = "process"
    IO_PROCESS = "io-process"
    THREADS = "threads"
    LOOP = "loop"

    @property
    def is_single(self) -> bool:
        """Whether a task has the process to itself while it runs."""
        return self in (Form.PROCESS, Form.IO_PROCESS)


class Level(IntEnum):
    """The priority of a task. Lower values run first, and a queued task gains priority as it waits.

    Attributes:
        DUE: The highest priority, for delayed tasks that have become due.
        HIGH: High priority.
        NORMAL: The default priority.
        LOW: Low priority.
    """

    DUE = 0
    HIGH = 1
    NORMAL = 2
    LOW = 3


class Status(StrEnum):
    """How a run ended in the executor.

    The handler has completely stopped by the time its status is reported. The only exception is a task without a
    lease in a remote worker that does not answer.

    Attributes:
        DONE: The handler returned.
        FAILED: The handler raised an exception, or could not be called.
        TIMED_OUT: The run exceeded its time limit.
        CANCELLED: The task was cancelled, before or during the run.
        DIED: The runner exited during the run. This uses an attempt.
        LOST: A shutdown interrupted the run, or the runner exited before it reported the outcome or for a reason
            unrelated to this task. The task may have run. This does not use an attempt.
        RETURNED: The task never started, because it was withdrawn, its lease ended or the executor stopped.
        EXPIRED: The task never started, because its expiry time had passed.
        UNKNOWN_HANDLER: The task never started, because its handler is not loaded.
    """

    DONE = "done"
    FAILED = "failed"
    TIMED_OUT = "timed_out"
    CANCELLED = "cancelled"
    DIED = "died"
    LOST = "lost"
    RETURNED = "returned"
    EXPIRED = "expired"
    UNKNOWN_HANDLER = "unknown_handler"


class Task(NamedTuple):
    """A request to run a handler once, for `Executor.offer` and `Executor.check`.

    Attributes:
        seq: A non-negative number that the caller chooses to identify this run.
        key: Key of the task, which the handler sees as `context.key`.
        attempt: Attempt number, starting at 1.
        handler: Name of the handler.
        arguments: The result of `encode_arguments`.
        kind: Name for a subset of the handler's tasks that is measured and labeled separately.
        level: Priority, as a `Level`.
        lease: The lease under which the task runs (see `Executor.hold`), or 0 if it needs none.
        expires_ms: Unix time in milliseconds from which the task is no longer started, or 0 for never.
        stored_s: The `time.monotonic` time at which the task, or the oldest task of its batch, was stored. 0 if
            unknown.
        answered: Number of earlier attempts that reported a failure, as opposed to losing their process.
        trace: The W3C `traceparent` of the submit, or an empty string.
        metadata: Opaque bytes from the submitter, which the handler sees as `context.metadata`.
        setbacks: Number of earlier attempts whose worker died or whose whole batch failed. The executor keeps such a
            task apart from others. By default, every earlier attempt that was not `answered` counts.
        tenant: The task's tenant, which the handler sees as `context.tenant`.
        failures: Number of earlier attempts that count against the retry policy's own `max_attempts`. Defaults to
            `answered`. An at-most-once task has 1,000,000, which leaves no further attempt under any policy.
        after: The encoded keys that the handler sees as `context.after`, as in `NewTask.after`.
        tags: The task's tags, which the handler sees as `context.tags` and its subtasks inherit.
    """

    seq: int
    key: int
    attempt: int
    handler: str
    arguments: bytes
    kind: str = ""
    level: int = Level.NORMAL
    lease: int = 0
    expires_ms: int = 0
    stored_s: float = 0.0
    answered: int = 0
    trace: str = ""
    metadata: bytes = b""
    setbacks: int | None = None
    tenant: str = ""
    failures: int | None = None
    after: bytes = b""
    tags: Sequence[str] = ()


class Sample(NamedTuple):
    """Measurements of one run. Times are in seconds.

    Attributes:
        wall_s: Elapsed time.
        cpu_s: CPU time.
        blocked_s: Time spent neither computing nor waiting for a core, such as I/O, locks and sleep.
        run_queue_s: Time spent waiting for a core.
        io_s: Time spent in `Context.io` blocks.
        memory_bytes: Change in the process's resident memory during the run.
        step_s: For a coroutine, the longest time between two awaits, excluding time spent waiting for a core.
        exact: Whether the measurements are unaffected by other tasks in the same process.
    """

    wall_s: float
    cpu_s: float
    blocked_s: float = 0.0
    run_queue_s: float = 0.0
    io_s: float = 0.0
    memory_bytes: int = 0
    step_s: float = 0.0
    exact: bool = True


class Fault(NamedTuple):
    """The properties of a failure that determine whether the task is retried. See `retries.decide`.

    Attributes:
        classes: Names of the exception's class and its base classes, most specific first.
        after_s: The delay in seconds that the handler requested with `RetryLater`, or `None`.
        is_final: Whether the failure is permanent, so that a retry cannot help.
        next_arguments: Encoded arguments for the next attempt, or `None` to keep the current ones.
        next_after: The keys of tasks that must succeed before the next attempt, encoded by `pack_keys`.
    """

    classes: Sequence[str] = ()
    after_s: float | None = None
    is_final: bool = False
    next_arguments: bytes | None = None
    next_after: bytes = b""


class Answer(Enum):
    """A check's answer to whether a task's side effect has happened.

    Attributes:
        DONE: The effect happened, so the task succeeds without another run.
        NOT_DONE: The effect did not happen, so the task can run.
        UNKNOWN: The check cannot tell. It is called again later. If the answer stays unknown, the task is *in doubt*
            until an operator decides.
    """

    DONE = "done"
    NOT_DONE = "not done"
    UNKNOWN = "unknown"


class CheckResult(NamedTuple):
    """A check's answer and the reason for it.

    Attributes:
        answer: Whether the effect happened.
        why: Human-readable reason. It is stored and shown to operators, so it must not contain secrets.
    """

    answer: Answer
    why: str = ""


class Outcome(NamedTuple):
    """The result of one run or one check, as passed to the executor's `on_outcomes` callback.

    Attributes:
        seq: The task's `seq`.
        key: The task's key.
        status: How the run ended.
        result: The encoded return value for `decode_value`, or `None` if there is none.
        error: The error message, in the form `Type: message` for an exception. With `Status.RETURNED`, it is set only
            if the worker was unable to start the task, for example because its API token was refused.
        traceback: The formatted traceback, if the handler raised an exception.
        wall_s: Elapsed seconds, or 0.0 if the run was not measured.
        cpu_s: CPU seconds, or 0.0 if the run was not measured.
        output: The last part of the text that the handler printed and logged.
        fault: Details for the retry decision, if the status is `Status.FAILED` and a runner reported the failure.
        checked: The answer, for a task that was passed to `Executor.check`. It is set even if the check failed.
    """

    seq: int
    key: int
    status: Status
    result: bytes | None = None
    error: str | None = None
    traceback: str | None = None
    wall_s: float = 0.0
    cpu_s: float = 0.0
    output: str | None = None
    fault: Fault | None = None
    checked: CheckResult | None = None


class Progress(NamedTuple):
    """A report that a running handler made through `Context.progress`.

    Attributes:
        seq: The task's `seq`.
        key: The task's key.
        done: Amount of work completed.
        total: Total amount of work, or `None` if unknown.
        note: Short description.
    """

    seq: int
    key: int
    done: float
    total: float | None
    note: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Reason:
    """A scheduling decision and its reason, as shown by `quorate lanes --why`.

    Attributes:
        at_s: Time of the decision on the `time.monotonic` clock of the process that made it.
        subject: What the decision concerns, such as `"handler thumb"` or `"pool process"`.
        decision: The change, such as `"threads 16 -> 18"`.
        why: The rule that applied, with the measurements that triggered it.
    """

    at_s: float
    subject: str
    decision: str
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Label:
    """The lane that was learned for a handler and kind, with the measurements behind it.

    Attributes:
        handler: Name of the handler.
        kind: The task kind, or an empty string.
        lane: The lane.
        why: Human-readable reason for the lane.
        mean_s: Mean elapsed time of a run, in seconds.
        p95_s: The p95 elapsed time of a run, in seconds.
        cpu_s: Mean CPU time of a run, in seconds.
        samples: Number of measured runs.
    """

    handler: str
    kind: str
    lane: Lane
    why: str
    mean_s: float
    p95_s: float
    cpu_s: float
    samples: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Concurrency limits, rate limits and pauses for one executor. `Executor.tune` changes them at run time.

    Where a value is `None` or a name is absent, the executor uses its default or adapts to its measurements.

    Attributes:
        workers: Maximum number of processes that run long tasks concurrently. The processes that are reserved
            for short tasks do not count toward it.
        io_threads_max: Concurrency limit for blocking I/O tasks.
        loop_tasks_max: Concurrency limit for tasks in event loops.
        handlers: Concurrency limits by handler name.
        lanes: Concurrency limits by lane.
        rates: Rate limits by handler name, in task starts per second.
        paused_handlers: Handlers whose tasks are not started.
        paused_lanes: Lanes whose tasks are not started.
    """

    workers: int | None = None
    io_threads_max: int | None = None
    loop_tasks_max: int | None = None
    handlers: Mapping[str, int] | None = None
    lanes: Mapping[Lane, int] | None = None
    rates: Mapping[str, float] | None = None
    paused_handlers: frozenset[str] = frozenset()
    paused_lanes: frozenset[Lane] = frozenset()
