"""The results of operator calls about tasks whose side effect may be missing or may have happened twice."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.values.task import TaskDescription
from quorate.cluster.values.views.dead import AttemptView


@dataclass(frozen=True, slots=True, kw_only=True)
class DoubtView:
    """A task in doubt: its check could not determine whether its effect happened.

    `handler`, `kind`, `arguments`, `submitted_ms`, `attempts` and `description` are set only by
    `Client.doubts(with_tasks=True)`, and only if the task's record is found in Kafka in time.

    Attributes:
        key: The task's key.
        why: Why the check could not decide.
        attempt: The attempt number of the claim that is in doubt.
        after: The failed attempt that it retries, or 0 for a first run.
        session: The session that holds the claim.
        node: That session's node.
        session_open: Whether that session is still open.
        handler: The task's handler.
        kind: Its `kind` option.
        arguments: Its encoded arguments.
        submitted_ms: When it was submitted, in milliseconds since the Unix epoch.
        attempts: Its failed attempts.
        since_ms: Since when it has been in doubt, in milliseconds since the Unix epoch, or 0 if unknown.
        description: Its tenant, tags and options.
    """

    key: int
    why: str
    attempt: int
    after: int
    session: int
    node: str
    session_open: bool
    handler: str = ""
    kind: str = ""
    arguments: bytes | None = None
    submitted_ms: int = 0
    attempts: tuple[AttemptView, ...] = ()
    since_ms: int = 0
    description: TaskDescription | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class DoubtsPage:
    """One page of tasks in doubt, from `Client.doubts`.

    Attributes:
        doubts: The tasks, in ascending order of key.
        total: The number of tasks in doubt in the cluster.
        next: The key after which the next page starts, or 0 on the last page.
    """

    doubts: tuple[DoubtView, ...]
    total: int
    next: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ResolvedView:
    """The result of `Client.resolve_doubts` for one task.

    Attributes:
        key: The task's key.
        error: Why the decision was not applied, or empty if it was.
    """

    key: int
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class OvertakenView:
    """A possible double effect: a run was reported as finished after its task had been claimed again.

    Attributes:
        key: The task's key.
        session: The session that reported late.
        node: That session's node, or empty if no longer known.
        attempt: The attempt that it reported, or 0 for a run without a claim.
        by_session: The session that held or had finished the task by then.
        by_node: That session's node, or empty if no longer known.
        by_attempt: That session's attempt.
        at_ms: The time of the late report, in milliseconds since the Unix epoch.
        outcome: The task's current outcome, or empty if it has not finished.
    """

    key: int
    session: int
    node: str
    attempt: int
    by_session: int
    by_node: str
    by_attempt: int
    at_ms: int
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OvertakenPage:
    """The most recent possible double effects, from `Client.overtaken`.

    Attributes:
        overtaken: At most 1,000 entries, newest first.
        total: The number ever recorded.
    """

    overtaken: tuple[OvertakenView, ...]
    total: int
