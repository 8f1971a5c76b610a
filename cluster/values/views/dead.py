"""The results of operator calls about the dead-letter queue."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.values.task import TaskDescription


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadFilter:
    """A selection of tasks in the dead-letter queue.

    A task must match every field that is set. If both `keys` and `places` are set, it may be listed in either.

    Attributes:
        keys: Task keys.
        places: Positions in the dead-letter topic, as `"PARTITION:OFFSET"`.
        handler: The handler's name. A Celery task's name without `@queue` selects its tasks in all queues.
        since_ms: Only tasks that failed at or after this time, in milliseconds since the Unix epoch.
        error: A case-insensitive substring of the error message.
        outcome: `"dead"` or `"abandoned"`, as in `DeadView`.
        tenant: The tenant ID.
    """

    keys: tuple[int, ...] = ()
    places: tuple[str, ...] = ()
    handler: str = ""
    since_ms: int = 0
    error: str = ""
    outcome: str = ""
    tenant: str = ""

    def selects_handler(self, name: str) -> bool:
        """Return whether `handler` selects the tasks of the handler `name`. For internal use."""
        return self.handler in ("", name, name.partition("@")[0])


@dataclass(frozen=True, slots=True, kw_only=True)
class AttemptView:
    """One failed attempt of a task.

    Attributes:
        attempt: The attempt number.
        at_ms: When it failed, in milliseconds since the Unix epoch.
        node: The node that ran it.
        error: The error message.
    """

    attempt: int
    at_ms: int
    node: str
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadView:
    """One task in the dead-letter queue.

    Attributes:
        key: The task's key, or 0 if the node cannot read the record as a task. Select such a record by `place`.
        place: Its position in the dead-letter topic, as `"PARTITION:OFFSET"`.
        handler: Its handler.
        kind: Its `kind` option, which names a subset of the handler's tasks.
        submitted_ms: When it was submitted, in milliseconds since the Unix epoch.
        died_ms: When it failed permanently, in milliseconds since the Unix epoch.
        error: The final error.
        retry_of: The key of the dead task that this task was a retry of, or 0.
        attempts: Its failed attempts.
        arguments: The encoded arguments if they were requested, otherwise `None`.
        settled: A note such as `"discarded by alice"` if it has been retried or discarded, otherwise empty.
        outcome: `"dead"`, or `"abandoned"` for a task that may have run and must not run again.
        retried_as: The key of the task that retries it, or 0.
        description: Its tenant and options, or `None` if the record is not a task.
    """

    key: int
    place: str
    handler: str
    kind: str
    submitted_ms: int
    died_ms: int
    error: str
    retry_of: int = 0
    attempts: tuple[AttemptView, ...] = ()
    arguments: bytes | None = None
    settled: str = ""
    outcome: str = ""
    retried_as: int = 0
    description: TaskDescription | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadPage:
    """One page of the dead-letter queue, from `Client.dead`.

    Attributes:
        tasks: The matching tasks. A page can be empty without being the last.
        cursor: The position of the next page, or empty on the last page.
        looked: The number of records scanned.
        total: The number of records in the dead-letter topic.
        omitted: The number of older matching tasks that were left out because of `newest`.
    """

    tasks: tuple[DeadView, ...]
    cursor: str
    looked: int
    total: int
    omitted: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class SettledView:
    """The result of retrying or discarding one dead task.

    Attributes:
        key: The dead task's key.
        place: Its position in the dead-letter topic, as `"PARTITION:OFFSET"`.
        new_key: The key of the new task if it was retried, otherwise 0.
        error: Why the task was left unchanged, or empty on success.
    """

    key: int
    place: str
    new_key: int = 0
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SettledPage:
    """One page of results from `Client.settle_dead`.

    Attributes:
        tasks: The result for each matching task.
        cursor: The position of the next page, or empty on the last page.
        looked: The number of records scanned.
        total: The number of records in the dead-letter topic.
    """

    tasks: tuple[SettledView, ...]
    cursor: str
    looked: int
    total: int
