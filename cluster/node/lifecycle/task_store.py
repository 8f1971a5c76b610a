"""Stores a node's tasks in flight, and the node-wide state that affects all of them."""

from __future__ import annotations

from collections.abc import Container
from typing import Protocol

from quorate.cluster.node.lifecycle.live_task import LiveTask, State
from quorate.cluster.node.lifecycle.suspects import Probation
from quorate.cluster.node.lifecycle.timers import Timers

WITH_A_CLAIM = (
    *(State.RUNNING, State.CHECKING, State.SETTLING, State.AWAITING_PERMIT),
    *(State.FAILING, State.RELEASING, State.DOUBTING),
)
WITHOUT_A_CLAIM = (State.RUNNING_UNCLAIMED, State.CLAIMING_RUN)


class Permits(Protocol):
    """Says which tasks in flight have a permit of their named limits. Both are false for a task without limits."""

    def is_held(self, key: int) -> bool: ...

    def is_missing(self, key: int) -> bool: ...


class TaskStore:
    """The tasks by key, oldest first. The store has no size limit, because the node limits what it dispatches."""

    def __init__(self, permits: Permits | None) -> None:
        self.permits = permits
        self.tasks: dict[int, LiveTask] = {}
        self.session = 0
        self.is_leased = True  # whether the session's lease is still valid
        self.now = 0.0  # the time of the event that is being handled
        self.lost_below = 0  # smaller keys were issued by a ledger that was lost, so their claims are unknown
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

    def check_invariants(self) -> None:
        """Assert that the store is consistent. Tests call this after every event."""
        for key, task in self.tasks.items():
            assert task.key == key == task.record.task.key
            assert all(each.task.key == key and each is not task.record for each in task.duplicates)
            assert task.attempt or task.state not in WITH_A_CLAIM, f"{task.state} without a claim"
            assert not task.attempt or task.state not in WITHOUT_A_CLAIM, f"{task.state} with a claim"
            assert task.session <= self.session
        assert self.probation.waiting() == {key for key, task in self.tasks.items() if task.state is State.SUSPECTED}
        assert self.probation.admitted.keys() <= self.tasks.keys()
