"""The results of operator calls about delayed tasks and schedules."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import TaskDescription


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayedView:
    """A task that is not due yet, because it was delayed or is waiting for a retry.

    Attributes:
        key: The task's key.
        handler: Its handler.
        kind: Its `kind` option.
        submitted_ms: When it was submitted, in milliseconds since the Unix epoch.
        due_ms: When it is due, in milliseconds since the Unix epoch.
        after: The number of its last failed attempt, or 0.
        error: The error of that attempt, or empty.
        has_dependencies: Whether it runs after other tasks.
        description: Its tenant, options and arguments.
    """

    key: int
    handler: str
    kind: str
    submitted_ms: int
    due_ms: int
    after: int
    error: str
    has_dependencies: bool = False
    description: TaskDescription | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayedPage:
    """The delayed tasks that are due soonest, from `Client.delayed`.

    Attributes:
        tasks: The tasks, soonest first.
        count: The number of matching tasks found, which can exceed the length of `tasks`.
        looked: The number of records scanned.
        total: The number of records in the delay topics.
    """

    tasks: tuple[DelayedView, ...]
    count: int
    looked: int
    total: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleView(Schedule):
    """A schedule and its current state, from `client.schedules.list`.

    It also has the fields of the schedule's definition: `name`, `handler`, the encoded `arguments`, and the options of
    `ScheduleCalls.add`, with times in milliseconds (`every_ms`, `at_ms`, `jitter_ms` and `expires_ms`).

    Attributes:
        is_paused: Whether the schedule is paused.
        who: Who last changed it.
        changed_ms: When it was last changed, in milliseconds since the Unix epoch.
        coming: The next fire times, without jitter, as ISO 8601 in the schedule's time zone.
        fired: How many times it has fired, including manual runs.
        waiting: How many of those firings have not been stored as tasks yet.
        last_key: The key of the most recent stored task, or 0.
        last_ms: That task's fire time, in milliseconds since the Unix epoch, or 0.
        skipped: Why fire times were last skipped: `"misfire"`, `"overlap"`, `"full"` (too many were waiting), or empty.
        skipped_from_ms: The start of the skipped period, inclusive.
        skipped_before_ms: The end of the skipped period, exclusive.
        error: Why the responding node cannot compute the fire times, or empty.
        arguments_text: A short description of the arguments, with secrets masked.
    """

    is_paused: bool
    who: str
    changed_ms: int
    coming: tuple[str, ...] = ()
    fired: int = 0
    waiting: int = 0
    last_key: int = 0
    last_ms: int = 0
    skipped: str = ""
    skipped_from_ms: int = 0
    skipped_before_ms: int = 0
    error: str = ""
    arguments_text: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulesPage:
    """One page of schedules.

    Attributes:
        schedules: The schedules, sorted by name.
        next: The name after which the next page starts, or empty on the last page.
    """

    schedules: tuple[ScheduleView, ...]
    next: str = ""
