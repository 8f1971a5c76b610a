"""Instructions from the scheduler, which the executor's main loop carries out in order.

The scheduler gives each runner an ID, which is the `runner` field of every instruction. It also numbers tasks in
ascending order as it sends them, and `first`, `number` and `numbers` refer to these task numbers.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorate.executor.handlers.source import Source
from quorate.executor.values.task import Form, Status, Task


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """Start a runner that loads the handler code `source`.

    It runs up to `slots` tasks concurrently, and `form` says how: in its main thread, in threads or in an event loop.
    If it is one of a handler's own workers, `handler` names that handler. `cores` is its share of the
    machine, for the thread pools of numerical libraries.
    """

    runner: int
    source: Source
    form: Form
    slots: int
    handler: str = ""
    cores: int = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Send:
    """Send a batch to a ready runner. The tasks are numbered consecutively from `first`."""

    runner: int
    first: int
    tasks: list[Task]


@dataclass(frozen=True, slots=True, kw_only=True)
class Recall:
    """Take back those of the tasks that have not started. `Scheduler.returned` later receives their numbers."""

    runner: int
    numbers: list[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Kill:
    """Kill the process immediately. `number` is the responsible task, if any, which ends with `status`."""

    runner: int
    number: int | None
    status: Status
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Drain:
    """Let the runner finish its tasks and exit. It receives no further tasks. A `warning` goes to the node's log."""

    runner: int
    warning: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Resize:
    """Change the number of tasks that the runner runs concurrently."""

    runner: int
    slots: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Renice:
    """Lower the runner to nice 10, because it runs long tasks. This cannot be undone."""

    runner: int


Instruction = Start | Send | Recall | Kill | Drain | Resize | Renice
