"""The values that describe a task: what is submitted, and what the cluster reports about it.

A task's *key* is its ID, a positive 64-bit integer. Names that end in `_s` are durations in seconds. Times that end in
`_ms` are milliseconds since the Unix epoch.

The fields of `NewTask` that have a help text define the task options. `client.options`, task files, the CLI, the wire
format and schedules either derive from them or are compared with them by `tests/unit/cluster/clients/test_options.py`.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field, fields
from hashlib import blake2b
from typing import Any, Literal

from quorate.cluster.values.definition import option

UNIQUE_VALUE = "unique:"  # prefix of submitted values in the ledger, which then cannot collide with internal ones
SCOPED_VALUE = "scope:"  # prefix of the values that are derived from `unique_scope`
DIGEST_END = 1 << 32
UNIQUE_FOR_S = 86_400.0  # a day; duplicates usually arrive within minutes
CELERY_MESSAGE = "celery_message"  # the keyword argument that holds a Celery message; operators do not see it
COST_MAX = 10**12
UNIQUE_FOR_MIN_S = 0.001  # sent instead of `unique_for_s=0`, because 0 on the wire means the default

Priority = Literal["high", "normal", "low"]
"""The values of the option `priority`."""
GuaranteeName = Literal["", "at-least-once", "exactly-once", "at-most-once"]
"""The values of the option `guarantee`. The empty string keeps the handler's guarantee."""
WhenDue = Literal["run", "requeue"]
"""The values of the option `when_due`."""
RunIf = Literal["succeeded", "finished", "failed"]
"""The values of the option `run_if`."""


def digest_of(text: str) -> int:
    """Return a positive number below `DIGEST_END` that is the same for this text in every process and release."""
    return int.from_bytes(blake2b(text.encode(errors="surrogatepass"), digest_size=4).digest()) or 1


class TaskState(enum.Enum):
    """The state of a task. Any node can report it. `DONE`, `DEAD`, `CANCELLED` and `EXPIRED` are final.

    Attributes:
        UNKNOWN: The key was never issued, or the task's outcome was lost with the ledger.
        DELAYED: The task is not due yet.
        WAITING: The task is queued, or the key was issued but never submitted. A running task can also appear as
            waiting until its node has reported it.
        RUNNING: A node has taken the task.
        RETRYING: An attempt failed, and the next one has not started.
        IN_DOUBT: The check could not determine whether the task's effect happened. An operator must decide.
        DONE: The task succeeded.
        DEAD: The task failed permanently or was abandoned, and is in the dead-letter queue.
        CANCELLED: The task was cancelled or purged.
        EXPIRED: The task did not start before its expiry time.
    """

    UNKNOWN = "unknown"
    DELAYED = "delayed"
    WAITING = "waiting"
    RUNNING = "running"
    RETRYING = "retrying"
    IN_DOUBT = "in doubt"
    DONE = "done"
    DEAD = "dead"
    CANCELLED = "cancelled"
    EXPIRED = "expired"


@dataclass(frozen=True, slots=True, kw_only=True)
class NewTask:
    """A task that is ready to submit. Build it with `new_task`.

    The fields from `priority` on are the task options, which `Client.options` documents. `at_ms` is the option `at`, in
    milliseconds since the Unix epoch, and `after` has the keys of that option in a compact encoding.

    Attributes:
        handler: The handler's name.
        arguments: The arguments, encoded by `quorate.executor.encode_arguments`.
        key: A reserved key, or 0 to get a new one.
        unsure: Keyword arguments whose names resemble task options, and so may be mistakes. The task is refused unless
            the handler has parameters with these names.
        option_keywords: Options that were given among the handler's keyword arguments. The task is refused if the
            handler has parameters with these names.
        trace: The W3C `traceparent` of the submitting span, or empty.
        module: The module that defines the submitted function, or empty if the handler was given by name.
        metadata: Opaque bytes for libraries such as `quorate.django_tasks`, at most 8,192.
        awaits_handler: Accept the task even if no node has its handler. It then waits for that handler.
        is_key_known: Other tasks may have `key` in their `after`, so it must lead to the original if this task is a
            duplicate. The option `key` and the outbox set this.
        body_digest: A 32-bit digest of the HTTP request's body, or 0. A duplicate with another digest is refused.
        parent: The key of the task whose handler has built this one, or 0.
    """

    handler: str
    arguments: bytes
    key: int = 0
    unsure: tuple[str, ...] = ()
    option_keywords: tuple[str, ...] = field(default=(), compare=False)
    trace: str = ""
    module: str = field(default="", compare=False)
    metadata: bytes = b""
    awaits_handler: bool = False
    is_key_known: bool = field(default=False, compare=False)
    body_digest: int = field(default=0, compare=False)
    parent: int = field(default=0, compare=False)
    priority: str = option("normal", "Priority within the lane: high, normal or low.")
    kind: str = option("", "Category of the handler's work whose cost is measured separately.")
    unique: str = option("", "Idempotency key: submits with the same value are one task; another handler is refused.")
    unique_for_s: float = option(
        UNIQUE_FOR_S, "Deduplication window; it always lasts until the task has finished, so 0 means only until then."
    )
    guarantee: str = option(
        "", "Override an at-least-once handler's guarantee: exactly-once (needs a check) or at-most-once."
    )
    delay_s: float = option(0.0, "Delay before the task may start.")
    at_ms: int = option(0, "Earliest start time, such as 2027-01-31T09:00+01:00 or 2027-01-31T08:00Z.")
    when_due: str = option("run", "When a delayed task is due: run (ahead of queued tasks) or requeue (behind them).")
    expires_s: float = option(
        0.0, "Do not start the task later than this after it is submitted or due; 0 means no expiry."
    )
    tenant: str = option("", "Tenant ID, used for fair scheduling and per-tenant limits.")
    order_key: str = option("", "Tasks with the same order key run one at a time, in the order of their submits.")
    cost: int = option(1, "Units that the task uses of its handler's weighted limits.")
    debounce_key: str = option(
        "", "Submits with this value share one task until it starts; the last sets its arguments and delay."
    )
    max_delay_s: float = option(
        0.0, "Longest delay of a debounced task, counted from its first submit; 0 means no limit."
    )
    after: bytes = option(b"", "Keys of the tasks that must finish before this one starts.")
    run_if: str = option(
        "succeeded", "With after: run if all of those tasks have succeeded, or finished, or if any has failed."
    )
    alias: str = option("", "Your own ID for the task, which commands and the web UI accept in place of its key.")
    tags: tuple[str, ...] = option((), "Labels by which a search finds the task. Its subtasks inherit them.")


TASK_OPTIONS = tuple(one for one in fields(NewTask) if one.metadata)
# The option `unique_scope` has no field, because the client turns it into `unique`.
UNIQUE_SCOPE_HELP = "Derive the idempotency key from this value, the handler and the arguments."


@dataclass(frozen=True, slots=True, kw_only=True)
class Submitted:
    """The result of submitting one task.

    Attributes:
        key: The task's key, or 0 if it has none. After an error, submit again with this key to avoid a duplicate.
        error: Why the submit failed, or `None` if Kafka acknowledged the task.
        code: Empty on success. `"unavailable"` and `"resource-exhausted"` can be retried; `"invalid"`,
            `"unknown-handler"`, `"unique-conflict"` and `"too-large"` need a correction.
        retry_after_s: For `"resource-exhausted"`, how long to wait before submitting again.
        was_bound: Whether the submit was a duplicate. If so, `key` is that of the earlier task with this `unique`
            value. A debounced submit is a duplicate if it joined an existing task.
        warning: Why an accepted task may not do what the caller intended, or empty.
        is_writing: For `"unavailable"`, whether the node is still writing the task to a Kafka that is slow but working.
            Submit it to the same node again, which then waits for that write instead of adding another.
    """

    key: int
    error: str | None = None
    code: str = ""
    retry_after_s: float = 0.0
    was_bound: bool = False
    warning: str = ""
    is_writing: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgressView:
    """The progress that a running handler last reported with `context.progress`.

    Attributes:
        done: The amount of work completed.
        total: The total amount of work, or `None` if unknown.
        note: The handler's description of the current step.
    """

    done: float
    total: float | None
    note: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskDescription:
    """What a task is, whatever its state. Statuses, explanations and lists of tasks all contain it.

    A task that succeeded, expired or was cancelled is described from the history, so its optional fields except
    `alias` are `None`.

    Attributes:
        handler: Its handler.
        tenant: Its `tenant` option.
        kind: Its `kind` option.
        priority: Its `priority` option, or `"due"` for a delayed task that goes ahead of queued tasks.
        guarantee: Its `guarantee` option, if that differs from the handler's.
        cost: Its `cost` option.
        submitted_ms: When it was submitted, in milliseconds since the Unix epoch.
        expires_ms: When it expires, in milliseconds since the Unix epoch, or 0.
        failed_attempts: The number of its last failed attempt, or 0.
        error: The first line of its last error, or empty.
        alias: Its `alias` option.
        tags: Its tags, including those that it has inherited.
        parent: The key of the task whose handler submitted it, or 0.
        retry_of: The key of the dead task that it retries, or 0.
        arguments_text: A short description of its arguments, in which secrets are masked.
    """

    handler: str
    tenant: str = ""
    kind: str = ""
    priority: str | None = None
    guarantee: str | None = None
    cost: int | None = None
    submitted_ms: int = 0
    expires_ms: int | None = None
    failed_attempts: int | None = None
    error: str | None = None
    alias: str | None = None
    tags: tuple[str, ...] = ()
    parent: int = 0
    retry_of: int = 0
    arguments_text: str = ""

    @property
    def options(self) -> dict[str, Any]:
        """The task options that are known and differ from their defaults, by field name."""
        defaults = {one.name: one.default for one in TASK_OPTIONS} | {"expires_ms": 0}
        values = {name: getattr(self, name, None) for name in defaults}
        return {name: value for name, value in values.items() if value not in (None, defaults[name])}


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskStatus:
    """The current status of one task.

    Attributes:
        key: The task's key.
        state: Its `TaskState`.
        result: The encoded result. `Client.status` leaves it `None`; use `Client.result`.
        error: The first line of the last error of a dead or retrying task, or why the task is in doubt.
        node: The node that holds or last held the task, if known.
        progress: The progress of a running task, if it has reported any.
        attempt: The attempt number of the latest claim on an unfinished task, or 0.
        session: The session that made that claim, or 0.
        is_result_gone: Whether the result was requested but has expired.
        due_ms: When a delayed task or a retry is due, in milliseconds since the Unix epoch, or 0.
        when_due: The `when_due` option of a delayed task.
        error_classes: For a dead task, the names of the exception class and its bases, most specific first, such as
            `"requests.exceptions.Timeout"` and `"builtins.OSError"`.
        traceback: The rest of that error, for a dead task and for a retry that is not due yet.
        description: Its handler, tenant and options, if they were requested with `describe=True` and found.
    """

    key: int
    state: TaskState
    result: bytes | None = None
    error: str | None = None
    node: str | None = None
    progress: ProgressView | None = None
    attempt: int = 0
    session: int = 0
    is_result_gone: bool = False
    due_ms: int = 0
    when_due: str = ""
    error_classes: tuple[str, ...] = ()
    traceback: str = ""
    description: TaskDescription | None = None

    @property
    def full_error(self) -> str:
        """The error, followed by its traceback."""
        return "\n".join(filter(None, (self.error, self.traceback)))


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputView:
    """The text that a task has printed and logged, from `Client.output`.

    Attributes:
        key: The task's key.
        node: The node or worker that wrote the last of it.
        text: The output, with a heading for each attempt if the task was retried, and a note wherever it was cut.
    """

    key: int
    node: str
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskCounts:
    """The number of tasks of a group in each state.

    Attributes:
        done: Tasks that succeeded.
        dead: Tasks that failed permanently, including abandoned at-most-once tasks.
        cancelled: Tasks that were cancelled or purged.
        expired: Tasks that did not start in time.
        in_doubt: Tasks that await an operator's decision.
        retrying: Tasks that are waiting for a retry.
        running: Tasks that a node has taken.
        waiting: Queued and delayed tasks, and keys that were never submitted.
    """

    done: int = 0
    dead: int = 0
    cancelled: int = 0
    expired: int = 0
    in_doubt: int = 0
    retrying: int = 0
    running: int = 0
    waiting: int = 0

    @property
    def finished(self) -> int:
        """The number of tasks in a final state: done, dead, cancelled or expired."""
        return self.done + self.dead + self.cancelled + self.expired

    @property
    def total(self) -> int:
        """The number of tasks in all states."""
        return self.finished + self.in_doubt + self.retrying + self.running + self.waiting


class CancelState(enum.Enum):
    """The result of a cancellation request.

    Attributes:
        CANCELLED: The task is not running and never will.
        RUNNING: The task is being interrupted, or checked for the effect of an earlier attempt. Wait for it to learn
            its final state.
        TOO_LATE: The task had already finished.
        IN_DOUBT: It is unknown whether the task's effect happened. An operator must decide.
        UNSURE: A node that may be running the task did not respond. The task will not start elsewhere; cancel again.
        UNKNOWN: The key was never issued.
    """

    CANCELLED = "cancelled"
    RUNNING = "running"
    TOO_LATE = "too late"
    IN_DOUBT = "in doubt"
    UNSURE = "unsure"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Cancellation:
    """The result of cancelling one task. It is truthy if `state` is `CancelState.CANCELLED`.

    Attributes:
        key: The task's key.
        state: The `CancelState`.
        node: The node on which the task had started, or `None`. If set, part of its effect may have happened.
        attempt: The last attempt that failed before the cancellation, or 0.
        why: A further explanation for people, or empty.
    """

    key: int
    state: CancelState
    node: str | None = None
    attempt: int = 0
    why: str = ""

    def __bool__(self) -> bool:
        return self.state is CancelState.CANCELLED
