"""Stores a node's tasks in flight, and the node-wide state that affects all of them."""

from __future__ import annotations

from collections.abc import Container
from typing import Protocol

from quorate.cluster.node.lifecycle.live_task import LiveTask, State
from quorate.cluster.node.lifecycle.suspects import Probation
from quorate.cluster.node.lifecycle.timers import Timers
from quorate.cluster.values.formats.owner_record import NO_LOSS


class Permits(Protocol):
    """Says which tasks in flight have a permit of their named limits. All are false for a task without limits."""

    def is_held(self, key: int) -> bool: ...

    def is_missing(self, key: int) -> bool: ...

    def needs_lease(self, key: int) -> bool: ...


class TaskStore:
    """The tasks by key, oldest first. The store has no size limit, because the node limits what it dispatches."""

    def __init__(self, permits: Permits | None) -> None:
        self.permits = permits
        self.tasks: dict[int, LiveTask] = {}
        self.session = 0
        self.is_leased = True  # whether the session's lease is still valid
        self.now = 0.0  # the time of the event that is being handled
        self.loss = NO_LOSS  # describes a ledger that was lost, whose claims are unknown
        self.is_stopping = False
        self.cancelling: Container[int] = frozenset()  # the keys that are being cancelled
        self.timers = Timers()
        self.probation = Probation()

    def is_leaving(self, task: LiveTask) -> bool:
        """Return whether the task must not start, because its partition was revoked or the node is stopping."""
        return task.is_partition_revoked or self.is_stopping

    def wait(self, task: LiveTask, state: State, due: float) -> None:
        """Put the task in `state`, with a timer that fires at the time `due`. This call does not block."""
        task.state, task.due = state, due
        self.timers.add(due, task.key)
