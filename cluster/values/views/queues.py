"""The read-only values that describe the queues and their unfinished tasks.

Times that end in `_ms` are milliseconds since the Unix epoch.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.values.task import TaskDescription


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueView:
    """The tasks of one handler in the whole cluster. Delayed tasks and retries are counted once they are due.

    Attributes:
        handler: The handler's name. `"(others)"` combines the smallest queues if there are thousands.
        waiting: Tasks that are due and not running.
        running: Tasks that a worker is running.
        in_doubt: Tasks that await an operator's decision.
        since_ms: Since when the oldest task has been waiting, in milliseconds since the Unix epoch, or 0.
        reason: Why the waiting tasks do not start, such as `"paused"`. Empty if nothing holds them back. The
            values are listed in docs/reference/wait-reasons.md.
        detail: The reason as a sentence for people. Its wording may change.
        work_s: The estimated total run time of the running tasks, and of the waiting tasks unless they are paused.
        limit: The limit that holds them back, as `Client.set_limit` names it, such as `"limit:llm-tokens"`. Empty if
            there is none, or if it is `max_running`, `max_rate` or a node's adaptive limit.
    """

    handler: str
    waiting: int = 0
    running: int = 0
    in_doubt: int = 0
    since_ms: int = 0
    reason: str = ""
    detail: str = ""
    work_s: float = 0.0
    limit: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class QueuesView:
    """The queues of all handlers, from `Client.queues`. The counts are about a second old.

    Attributes:
        queues: One entry per handler that is deployed or has tasks, sorted by name.
        is_complete: `False` while a partition is changing owners. Its last known counts are used meanwhile.
        counted_ms: When the counts were last complete, in milliseconds since the Unix epoch, or 0.
    """

    queues: tuple[QueueView, ...] = ()
    is_complete: bool = False
    counted_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedView:
    """A task that is waiting, running, delayed or waiting for a retry.

    Attributes:
        key: The task's key.
        state: `"waiting"`, `"running"`, `"delayed"` or `"retrying"`. A retry that is due is `"waiting"`.
        handler: Its handler.
        kind: Its `kind` option.
        priority: Its `priority` option, or `"due"` for a delayed task that goes ahead of queued tasks.
        submitted_ms: When it was submitted, in milliseconds since the Unix epoch.
        due_ms: When a delayed task or a retry is due, in milliseconds since the Unix epoch, or 0.
        started_ms: When a running task started, in milliseconds since the Unix epoch, or 0.
        node: The node on which it is running, or empty.
        failed_attempts: The number of its last failed attempt, or 0.
        error: The error of that attempt, or empty. `Client.explain` has the traceback.
        arguments: The encoded arguments if they were requested, otherwise `None`. Also `None` for a running task
            whose arguments exceed 32 kB.
        metadata: Its `NewTask.metadata`, if the arguments were requested.
        description: Its tenant and options.
    """

    key: int
    state: str
    handler: str
    kind: str = ""
    priority: str = "normal"
    submitted_ms: int = 0
    due_ms: int = 0
    started_ms: int = 0
    node: str = ""
    failed_attempts: int = 0
    error: str = ""
    arguments: bytes | None = None
    metadata: bytes = b""
    description: TaskDescription | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedPage:
    """One page of tasks, from `Client.unfinished`.

    Attributes:
        tasks: The matching tasks. A page can be empty without being the last.
        cursor: The position of the next page, or empty on the last page.
        is_complete: `False` if tasks may be missing, because a node did not respond, a partition is changing owners, or
            there are too many delayed tasks to search them all.
    """

    tasks: tuple[UnfinishedView, ...] = ()
    cursor: str = ""
    is_complete: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class RunNowView:
    """The result of `Client.run_now` for one task.

    Attributes:
        key: The task's key.
        error: Why the task was left unchanged, or empty if it is now due.
    """

    key: int
    error: str = ""
