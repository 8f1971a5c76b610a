"""The results of operator calls about workers, the programs that run tasks under sessions of their own."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field


class WorkerState(enum.StrEnum):
    """Whether a worker takes tasks. The members are strings.

    Attributes:
        READY: It can run all its handlers.
        NOT_READY: It cannot run some or all of its handlers.
        DISABLED: An operator has disabled its handler source.
        STOPPING: It is finishing its tasks, and takes no more.
        DISCONNECTED: No node has a connection to it, but its lease has not expired yet.
    """

    READY = "ready"
    NOT_READY = "not ready"
    DISABLED = "disabled"
    STOPPING = "stopping"
    DISCONNECTED = "disconnected"


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerView:
    """One worker, from `Client.workers`. Only the name, session and handlers of a disconnected worker are known.

    Attributes:
        name: The worker's name.
        session: The number of its session.
        state: A `WorkerState` value.
        ready: Whether the state is `READY`.
        why_not_ready: Why it is not ready, or empty.
        node: The name of its host, the node that it is connected to.
        version: Its Quorate version.
        source: The name of its handler source, as in `Client.handlers`.
        handler_count: The number of its handlers.
        slots: How many tasks it can currently run concurrently in its largest lane.
        running: The number of tasks that it is running.
        done: Its runs that have succeeded since `since_ms`.
        failed: Its runs that have failed since `since_ms`.
        since_ms: When it connected to its host, in milliseconds since the Unix epoch.
        adjustments: For up to ten handlers, why it has lowered their concurrency or keeps replacing their processes.
        queues: The queues that a `celery worker` consumes. It is empty for other workers.
    """

    name: str
    session: int
    state: str
    ready: bool
    why_not_ready: str = ""
    node: str = ""
    version: str = ""
    source: str = ""
    handler_count: int = 0
    slots: int = 0
    running: int = 0
    done: int = 0
    failed: int = 0
    since_ms: int = 0
    adjustments: dict[str, str] = field(default_factory=dict)
    queues: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LostWorkerView:
    """A worker whose lease has expired without a graceful shutdown, because it died or was disconnected.

    Attributes:
        name: The worker's name.
        session: The number of its session.
        lost_ms: When its lease expired, in milliseconds since the Unix epoch.
        tasks: The number of unfinished tasks that it had claimed.
    """

    name: str
    session: int
    lost_ms: int
    tasks: int = 0
