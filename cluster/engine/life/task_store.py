"""All claimed tasks of a node, by key, with what holds for all of them: the session, its lease, what is being cancelled (pure).

Nearly all tasks are *undisturbed*: the first claim is answered *go*, the run succeeds, the mark counts. Of such a task a record and a state
are all that is to be known, as its attempt is the first and its session the present one. `get` makes it a task of its own as soon as
anything else happens to it, and it stays one.
"""

from __future__ import annotations

from collections.abc import Container

from quorate.cluster.engine.life.claimed_task import ClaimedTask, Record, State
from quorate.cluster.engine.life.isolation import Isolation
from quorate.cluster.engine.life.timers import Timers
from quorate.consensus import Outcome

UNDER_A_CLAIM = (State.CHECKING, State.SETTLING, State.FAILING, State.RELEASING, State.DOUBTING)
BUSY = (State.CLAIMING, State.SETTLING, State.CHECKING, State.RUNNING)  # a handler runs or is about to


class TaskStore:
    """Bounded by what is dispatched. `now`: of the event that is being handled."""

    def __init__(self) -> None:
        self.records: dict[int, Record] = {}  # of all keys that are here
        self.undisturbed: dict[int, State] = {}
        self.tasks: dict[int, ClaimedTask] = {}  # all others
        self.now = 0.0
        self.session = 0
        self.lost_below = 0  # keys below were given out by a ledger that is lost, and with it who had begun them
        self.is_leased = True
        self.is_stopping = False
        self.unwanted: Container[int] = frozenset()
        self.timers = Timers()
        self.isolation = Isolation()
        self.is_fast_path_busy = False
        self.held_bytes = 0  # of records

    def get(self, key: int) -> ClaimedTask | None:
        """To be dealt with by itself."""
        task = self.tasks.get(key)
        if task is None and (state := self.undisturbed.get(key)) is not None:
            task = ClaimedTask(record=self.records[key], state=state)
            if state is not State.CLAIMING:
                task.attempt, task.claims, task.session, task.outcome = 1, 1, self.session, Outcome.DONE
            self.tasks[key] = task  # first: other threads ask for its state
            del self.undisturbed[key]
        return task

    def all(self) -> list[ClaimedTask]:
        """For what concerns every one."""
        for key in list(self.undisturbed):
            self.get(key)
        return list(self.tasks.values())

    def add(self, task: ClaimedTask) -> None:
        task.is_unwanted = task.key in self.unwanted
        self.tasks[task.key] = task
        self.records[task.key] = task.record
        self.held_bytes += len(task.record.value)

    def remove(self, task: ClaimedTask) -> None:
        del self.tasks[task.key], self.records[task.key]
        self.held_bytes -= len(task.record.value)
        self.isolation.remove(task.key)

    def is_busy(self) -> bool:
        """Return whether any task of this node is running or about to run."""
        return self.is_fast_path_busy or bool(self.undisturbed) or any(t.state in BUSY for t in self.tasks.values())

    def leaves(self, task: ClaimedTask) -> bool:
        """Its partition was revoked or the node stops: it ends what it has begun, and begins nothing."""
        return task.is_gone or self.is_stopping

    def wait(self, task: ClaimedTask, state: State, due: float) -> None:
        task.state, task.due = state, due
        self.timers.add(due, task.key)

    def check_invariants(self) -> None:
        """For tests, after every event."""
        assert self.records.keys() == self.undisturbed.keys() | self.tasks.keys()
        assert self.undisturbed.keys().isdisjoint(self.tasks)
        for key, task in self.tasks.items():
            assert task.key == key
            assert task.record is self.records[key]
            assert all(each.task.key == key and each is not task.record for each in task.doubles)
            if task.state is State.CLAIMING:
                assert not task.is_claiming
            if task.state in UNDER_A_CLAIM:
                assert task.attempt > 0, f"{task.state} without a claim"
            if task.is_claiming:
                assert task.state is State.RUNNING
                assert task.attempt == 0
            assert task.session <= self.session
        assert self.isolation.waiting.keys() == {key for key, t in self.tasks.items() if t.state is State.SUSPECTED}
        assert self.isolation.current is None or self.isolation.current in self.tasks
