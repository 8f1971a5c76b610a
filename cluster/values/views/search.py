"""The query and result types of `Client.search`."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.values.task import TaskDescription, TaskState


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskQuery:
    """A selection of tasks in any state. A task must match every field that is set.

    Attributes:
        words: Texts that must each occur, in any case, in the description of its arguments, its tags, alias, error,
            handler or tenant. A task's key matches too.
        tags: Tags, all of which it must have.
        alias: Its `alias` option.
        error: A case-insensitive substring of an error of the task.
        handler: The handler's name. A Celery task's name without `@queue` selects its tasks in all queues.
        tenant: The tenant ID.
        state: A `TaskState` value.
        parent: The key of the task whose handler submitted it.
        since_ms: Only tasks that had not ended before this time, in milliseconds since the Unix epoch.
        until_ms: Only tasks that were submitted before this time. 0 means no limit.
    """

    words: tuple[str, ...] = ()
    tags: tuple[str, ...] = ()
    alias: str = ""
    error: str = ""
    handler: str = ""
    tenant: str = ""
    state: str = ""
    parent: int = 0
    since_ms: int = 0
    until_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundTask:
    """A task that a search has found.

    Attributes:
        key: The task's key.
        state: Its `TaskState`.
        description: Its handler, arguments, tags, options and last error.
        due_ms: When a delayed task or a retry is due, in milliseconds since the Unix epoch, or 0.
        ended_ms: When it ended, in milliseconds since the Unix epoch, or 0.
        retried_as: The key of the task that retries a dead one, or 0.
    """

    key: int
    state: TaskState
    description: TaskDescription
    due_ms: int = 0
    ended_ms: int = 0
    retried_as: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class SearchPage:
    """One page of a search, from `Client.search`.

    Attributes:
        tasks: The matches. A page can be empty without being the last.
        cursor: The position of the next page, or empty on the last page.
        back_to_ms: How far back the search has read the history, in milliseconds since the Unix epoch, or 0 if it has
            read none. On the last page, tasks that succeeded, expired or were cancelled before then are not found.
        left_out: The number of runs in this page's part of the history that were counted but not recorded.
        is_kept: `False` if the cluster keeps no history, so that only unfinished and dead tasks are found.
    """

    tasks: tuple[FoundTask, ...]
    cursor: str = ""
    back_to_ms: int = 0
    left_out: int = 0
    is_kept: bool = True
