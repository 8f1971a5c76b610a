"""What applications say of tasks and hear of them.

Keys are positive 64-bit integers. Times are seconds (`_s`), wall-clock times are milliseconds since 1970 (`_ms`).
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field, fields

from quorate.cluster.values.definition import about

UNIQUE_FOR_S = 86_400.0  # a day: an order that comes twice mostly does so within minutes
UNIQUE_LEAST_S = 0.001  # stands for `unique_for_s=0`, because 0 on the wire means the default


class TaskState(enum.Enum):
    """Where a task is, as far as the asked node knows."""

    UNKNOWN = "unknown"  # the key was never handed out
    DELAYED = "delayed"  # not due yet; told by the node that took it
    WAITING = "waiting"  # handed out, not executed: stored in Kafka, running somewhere, or never submitted
    RUNNING = "running"  # in the hands of `node`
    RETRYING = "retrying"  # an attempt failed, the next one is on its way
    IN_DOUBT = "in doubt"  # nobody knows whether it had its effect: an operator decides
    DONE = "done"
    DEAD = "dead"  # failed for good; the record is in `<prefix>.dead`
    CANCELLED = "cancelled"  # never to run: cancelled, or purged
    EXPIRED = "expired"  # not begun within its time, so never


@dataclass(frozen=True, slots=True, kw_only=True)
class NewTask:
    """One task to submit. `arguments` is `encode_arguments(args, kwargs)`; key 0 asks the node to choose one. `unsure`: names of arguments
    that may have been meant as options; it is refused unless its handler has such parameters. `trace`: the `traceparent` of the span that
    submits it. `module`: where the submitted function is defined; empty if the handler was given by name.

    The fields with a help are the options of a task, each defined here: `client.options`, task files, commands, messages and schedules take
    what stands here, or a test compares them with it (`tests/unit/cluster/test_options.py`)."""

    handler: str
    arguments: bytes
    key: int = 0
    unsure: tuple[str, ...] = ()
    trace: str = ""
    module: str = field(default="", compare=False)
    metadata: bytes = b""  # opaque, for libraries such as quorate.celery; 0.2.0 nodes drop it
    priority: str = field(default="normal", metadata=about("high, normal or low: which goes first in its lane."))
    kind: str = field(default="", metadata=about("A part of the handler's work whose cost is learnt apart."))
    unique: str = field(
        default="", metadata=about("All submits of one value are one task: later ones get the key of the first.")
    )
    unique_for_s: float = field(
        default=UNIQUE_FOR_S,
        metadata=about("So long, and until it was executed, the value is taken; 0: until then only."),
    )
    guarantee: str = field(
        default="",
        metadata=about("Of a task of an at-least-once handler: exactly-once (it needs a check) or at-most-once."),
    )
    delay_s: float = field(default=0.0, metadata=about("Not before so long from now."))
    at_ms: int = field(default=0, metadata=about("Not before then: 2027-01-31T09:00+01:00, or ..Z for UTC."))
    when_due: str = field(default="run", metadata=about("Of a delayed task: ahead of its lane's queue, or at its end."))
    expires_s: float = field(
        default=0.0,
        metadata=about("Never begun later than so long from now, or from when it is due; 0: no matter how late."),
    )
    tenant: str = field(
        default="",
        metadata=about("Whose task it is, of many customers: who submits much at once waits behind the others."),
    )


TASK_OPTIONS = tuple(one for one in fields(NewTask) if one.metadata)


@dataclass(frozen=True, slots=True, kw_only=True)
class Submitted:
    """The answer for one task. `error` is None when the broker acknowledged; else one sentence, and the key may be
    submitted again. `code` is one of "", "invalid", "unknown-handler", "too-large", "unavailable", "resource-exhausted": too much waits
    in its lane, come back after `retry_after_s`. `was_bound`: the unique value has a key already, this one, of an earlier submit.
    `warning`: why an accepted task may not do what the caller meant."""

    key: int
    error: str | None = None
    code: str = ""
    retry_after_s: float = 0.0
    was_bound: bool = False
    warning: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgressView:
    """What a running handler said of itself by `context.progress`."""

    done: float
    total: float | None
    note: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskStatus:
    """`result` is the encoded value (`decode_value`) or None. `error`: of a dead task, of the last attempt of one that is retried, or why
    one is in doubt. `node`: who has it in hand, or had it. `attempt` and `session`: of the last claim of a task that is not executed, 0 if
    there was none. `is_result_gone`: it was executed, and what it returned is kept no more. `due_ms` (wall clock) and `when_due`: of a
    delayed task. `error_classes`: of a dead task, what was raised, most special first: "requests.exceptions.Timeout", "builtins.OSError".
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


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputView:
    """The last part of what a task printed and logged, as `node` captured it."""

    key: int
    node: str
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskCounts:
    """How many of some tasks are in which state. `dead` has abandoned ones, `waiting` also keys under which nothing was submitted."""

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
        return self.done + self.dead + self.cancelled + self.expired

    @property
    def total(self) -> int:
        return self.finished + self.in_doubt + self.retrying + self.running + self.waiting


class CancelState(enum.Enum):
    """What came of a cancellation, as far as it is known."""

    CANCELLED = "cancelled"  # it does not run, and never will
    RUNNING = "running"  # it had begun on `node`, and was told to stop: wait for it
    TOO_LATE = "too late"  # it was executed before
    IN_DOUBT = "in doubt"  # nobody knows whether it had its effect: an operator decides
    UNSURE = "unsure"  # a node that may run it does not answer; it begins nowhere else. Ask again
    UNKNOWN = "unknown"  # the key was never handed out


@dataclass(frozen=True, slots=True, kw_only=True)
class Cancellation:
    """The answer for one task; true where a truth value is asked for if it is cancelled. `node`: on which it had begun by then; part of its
    effect may be there. `attempt`: the last one that had failed before, 0: none. `why`: what else there is to say, for people."""

    key: int
    state: CancelState
    node: str | None = None
    attempt: int = 0
    why: str = ""

    def __bool__(self) -> bool:
        return self.state is CancelState.CANCELLED
