"""Stores the tasks that a node runs under a claim, and the node-wide state that affects all of them.

A *claim* is the exclusive right to run a task. The node requests it from the *ledger*, the state that Raft replicates,
under the task's key (its integer ID). It then runs the task, and records the outcome in the ledger.

Nearly all tasks are *undisturbed*: each of those steps succeeds the first time. To save time, such a task is stored as
only its Kafka record and its current step, a `State`. Any other event, such as a failed run, looks the task up with
`get`, which permanently converts it to a full `ClaimedTask` object.
"""

from __future__ import annotations

from collections.abc import Container

from quorate.cluster.engine.life.claimed_task import ClaimedTask, Record, State
from quorate.cluster.engine.life.isolation import Isolation
from quorate.cluster.engine.life.timers import Timers
from quorate.consensus import Outcome

# The states in which `check_invariants` requires a granted claim. RUNNING is not among them: a task that started without
# needing a claim is added here, and claimed during its run, if the node loses its Kafka partition.
UNDER_A_CLAIM = (State.CHECKING, State.SETTLING, State.FAILING, State.RELEASING, State.DOUBTING)
BUSY = (State.CLAIMING, State.SETTLING, State.CHECKING, State.RUNNING)  # a handler runs or is about to


class TaskStore:
    """The tasks of one node that have or await a claim, by key.

    The store has no size limit, because the node limits how many tasks it dispatches.
    """

    def __init__(self) -> None:
        self.records: dict[int, Record] = {}  # the Kafka record of every task
        self.undisturbed: dict[int, State] = {}  # the current step of each undisturbed task
        self.tasks: dict[int, ClaimedTask] = {}  # the tasks that are not undisturbed
        self.held_bytes = 0  # the total size of the records

        # Claims belong to the node's *session* in the ledger, which lasts as long as the node renews a lease.
        self.session = 0  # the ID of the current session
        self.is_leased = True  # whether its lease is still valid

        self.now = 0.0  # the time of the event that is being handled
        self.lost_below = 0  # smaller keys were issued by a ledger that was lost, so their claims are unknown
        self.is_stopping = False
        self.cancelling: Container[int] = frozenset()  # the keys that are being cancelled
        self.timers = Timers()
        self.isolation = Isolation()  # the tasks that are suspected of killing their node
        self.is_fast_path_busy = False  # whether tasks that need no claim, and so bypass this store, are in flight

    def get(self, key: int) -> ClaimedTask | None:
        """Return the task with this key, converting it to a `ClaimedTask` if it was undisturbed."""
        task = self.tasks.get(key)
        if task is None and (state := self.undisturbed.get(key)) is not None:
            task = ClaimedTask(record=self.records[key], state=state)
            if state is not State.CLAIMING:  # its first claim was granted, and nothing has failed since
                task.attempt = task.claims = 1
                task.session = self.session
                task.outcome = Outcome.DONE  # the only outcome that an undisturbed task is recorded with
            self.tasks[key] = task  # add before deleting, because other threads read the task's state
            del self.undisturbed[key]
        return task

    def all(self) -> list[ClaimedTask]:
        """Convert all undisturbed tasks to `ClaimedTask`, and return all tasks."""
        for key in list(self.undisturbed):
            self.get(key)
        return list(self.tasks.values())

    def add(self, task: ClaimedTask) -> None:
        task.is_being_cancelled = task.key in self.cancelling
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

    def is_leaving(self, task: ClaimedTask) -> bool:
        """Return whether the task must not start, because its partition was revoked or the node is stopping."""
        return task.is_partition_revoked or self.is_stopping

    def wait(self, task: ClaimedTask, state: State, due: float) -> None:
        """Make the task wait in `state`, with a timer that fires at the time `due`. This call does not block."""
        task.state, task.due = state, due
        self.timers.add(due, task.key)

    def check_invariants(self) -> None:
        """Assert that the store is consistent. Tests call this after every event."""
        assert self.records.keys() == self.undisturbed.keys() | self.tasks.keys()
        assert self.undisturbed.keys().isdisjoint(self.tasks)
        for key, task in self.tasks.items():
            assert task.key == key
            assert task.record is self.records[key]
            assert all(each.task.key == key and each is not task.record for each in task.duplicates)
            # A claim is requested either before the run (state CLAIMING) or during it (flag `is_claiming`).
            if task.state is State.CLAIMING:
                assert not task.is_claiming
            if task.state in UNDER_A_CLAIM:
                assert task.attempt > 0, f"{task.state} without a claim"
            if task.is_claiming:
                assert task.state is State.RUNNING
                assert task.attempt == 0
            assert task.session <= self.session
        assert self.isolation.waiting.keys() == {key for key, t in self.tasks.items() if t.state is State.SUSPECTED}
        assert self.isolation.admitted.keys() <= self.tasks.keys()
