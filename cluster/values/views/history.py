"""The filter and result types of `Client.history` and `Client.explain`."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.values.task import TaskCounts, TaskDescription


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskFilter:
    """A selection of runs in the task history. A run must match every field that is set.

    Attributes:
        keys: Task keys, any of which may match.
        handler: The handler's name.
        state: How the run ended; see `RunView`.
        node: The name of the node that ran it.
        since_ms: Only runs that ended at or after this time, in milliseconds since the Unix epoch.
        until_ms: Only runs that ended before this time. 0 means no limit.
        error: A case-insensitive substring of the error message.
        tenant: The tenant ID.
    """

    keys: tuple[int, ...] = ()
    handler: str = ""
    state: str = ""
    node: str = ""
    since_ms: int = 0
    until_ms: int = 0
    error: str = ""
    tenant: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunView:
    """One finished run of a task, or the end of a task that never ran.

    Attributes:
        key: The task's key.
        handler: Its handler.
        kind: Its `kind` option.
        state: `"done"`, `"failed"` (it will be retried), `"dead"`, `"abandoned"`, `"cancelled"`, `"expired"`, `"in
            doubt"` or `"lost"` (its worker was lost).
        attempt: The attempt number.
        node: The node that ran it.
        submitted_ms: When the task was submitted, in milliseconds since the Unix epoch.
        ended_ms: When the run ended, in milliseconds since the Unix epoch.
        run_s: The run time, or 0 if it was under a millisecond or not measured.
        error: The error message, or empty.
        again_ms: For a failed run, when the retry is due, in milliseconds since the Unix epoch.
        tenant: The task's `tenant` option.
        arguments_text: A short description of its arguments, in which secrets are masked.
        alias: Its `alias` option.
        tags: Its tags, including those that it has inherited.
        parent: The key of the task whose handler submitted it, or 0.
        retry_of: The key of the dead task that it retries, or 0.
    """

    key: int
    handler: str
    kind: str
    state: str
    attempt: int
    node: str
    submitted_ms: int
    ended_ms: int
    run_s: float = 0.0
    error: str = ""
    again_ms: int = 0
    tenant: str = ""
    arguments_text: str = ""
    alias: str = ""
    tags: tuple[str, ...] = ()
    parent: int = 0
    retry_of: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryPage:
    """One page of the task history, from `Client.history`.

    Attributes:
        runs: The matching runs, newest first. A page can be empty without being the last.
        cursor: The position of the next page, or empty on the last page.
        looked: The number of history records scanned.
        total: The number of history records.
        back_to_ms: How far back the scan reached, in milliseconds since the Unix epoch.
        left_out: The number of runs in the scanned part that were counted but not recorded, because
            their node could not store them fast enough.
        is_kept: `False` if the cluster keeps no history.
    """

    runs: tuple[RunView, ...]
    cursor: str
    looked: int
    total: int
    back_to_ms: int = 0
    left_out: int = 0
    is_kept: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class WhyView:
    """One reason for a task's state.

    Attributes:
        code: A stable identifier for programs, such as `"handler-paused"`. The values are listed in
            docs/reference/wait-reasons.md.
        sentence: An explanation for people. Its wording may change.
    """

    code: str
    sentence: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DependenciesView:
    """The tasks that a task runs after. A dead one that was retried counts in the state of its retry.

    Attributes:
        counts: Their number in each state.
        dead: The keys of the first 20 dead ones.
    """

    counts: TaskCounts
    dead: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class DependentsView:
    """The unfinished tasks that have a task in their `after` option.

    Attributes:
        keys: The keys of the first 20.
        count: Their number.
        is_complete: `False` if the backlog was too large to search in time, so that there may be more.
    """

    keys: tuple[int, ...] = ()
    count: int = 0
    is_complete: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainView:
    """A task's state and the reasons for it, from `Client.explain`.

    Attributes:
        key: The task's key.
        state: A `TaskState` value.
        handler: Its handler, or empty if unknown.
        submitted_ms: When it was submitted, in milliseconds since the Unix epoch, or 0 if unknown.
        whys: The reasons.
        runs: Its runs in the history, newest first.
        ask: The API address of another node that holds the task and knows more, or empty.
        error: The last error of a dead or unfinished task, or empty.
        traceback: The traceback of that error, or empty.
        arguments: The encoded arguments of an unfinished task, or `None` if its record was not found.
        description: Its tenant and options, or `None` if they were not found.
        dependencies: The tasks that it runs after, or `None` if it has none or its record was not found.
        dependents: The tasks that wait for it, if they were requested and it is unfinished or dead, otherwise `None`.
        retried_as: The key of the task that retries a dead one, or 0.
    """

    key: int
    state: str
    handler: str = ""
    submitted_ms: int = 0
    whys: tuple[WhyView, ...] = ()
    runs: tuple[RunView, ...] = ()
    ask: str = ""
    error: str = ""
    traceback: str = ""
    arguments: bytes | None = None
    description: TaskDescription | None = None
    dependencies: DependenciesView | None = None
    dependents: DependentsView | None = None
    retried_as: int = 0
