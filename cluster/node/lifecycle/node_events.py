"""Handles the events that affect many of a node's tasks, such as a revoked partition or a shutdown.

Each public method handles one of the events in `events.py`. Most follow one of two rules:

- When the node loses a partition or shuts down, running tasks may finish, but no others start. The records of tasks
  that will not run here are given back.
- When the lease runs out or the session is replaced, other nodes can take over its claims and permits. The
  runs that must not overlap with another are stopped: exactly-once, ordered, and under a concurrency limit.
"""

from __future__ import annotations

from collections.abc import Container

from quorate.cluster.node.lifecycle.live_task import IN_EXECUTOR, LiveTask, State
from quorate.cluster.node.lifecycle.steps import Steps
from quorate.cluster.node.lifecycle.task_store import TaskStore
from quorate.cluster.values.log.records import Source


class NodeEvents:
    """Applies these events to the tasks in `store`. `steps` changes a task's state and queues the resulting I/O."""

    def __init__(self, store: TaskStore, steps: Steps) -> None:
        self._store = store
        self._steps = steps

    def revoked(self, assignment_id: tuple[Source, int]) -> None:
        """Start no more tasks from an assignment that has ended, and claim those that are running without a claim.

        An *assignment* is this node's ownership of a Kafka partition, or a loan of tasks from another node.
        """
        for task in list(self._store.tasks.values()):
            if task.duplicates:
                self._give_back_duplicates(task, assignment_id)
            if task.record.origin.assignment_id == assignment_id:
                self._stop_starting(task)
                self._steps.claim_run(task)

    def _give_back_duplicates(self, task: LiveTask, assignment_id: tuple[Source, int] | None) -> None:
        """Give back the task's duplicates that came from `assignment_id`, or all of them if that is `None`."""
        duplicates, task.duplicates = task.duplicates, ()
        for record in duplicates:
            if assignment_id in (None, record.origin.assignment_id):
                self._steps.give_back(record)
            else:
                task.duplicates += (record,)

    def _stop_starting(self, task: LiveTask) -> None:
        """Prevent a task from starting on this node. If it is only waiting, let go of it now."""
        task.is_partition_revoked = True  # also set for a shutdown, which gives up all partitions
        if task.state is State.SUSPECTED:
            self._steps.drop(task)
        elif task.state in (State.SETTLING, State.AWAITING_PERMIT):
            self._steps.release(task)

    def stopping(self) -> None:
        """Start nothing more, because the node is shutting down. Running tasks may finish."""
        self._store.is_stopping = True
        for task in list(self._store.tasks.values()):
            self._give_back_duplicates(task, None)
            self._stop_starting(task)

    def session_opened(self, session: int) -> None:
        """Switch to a newer session, and stop the runs that needed the lease of an older one."""
        store = self._store
        if session > store.session:
            store.session, store.is_leased = session, True
            self._stop_unsafe_runs()

    def lease(self, *, is_held: bool) -> None:
        """Record whether the session's lease is held. If it is not, stop the runs that need it."""
        self._store.is_leased = is_held
        self._stop_unsafe_runs()

    def _stop_unsafe_runs(self) -> None:
        """Stop the runs that need a lease which has ended, or is about to."""
        store = self._store
        for task in store.tasks.values():
            is_unsafe = task.session != store.session or not store.is_leased
            if is_unsafe and task.needs_lease and task.state in IN_EXECUTOR:
                self._steps.stop(task)

    def cancels_changed(self, keys: Container[int]) -> None:
        """Record the keys that are being cancelled, and flag their tasks. This does not stop their runs."""
        self._store.cancelling = keys
        for task in [task for key, task in self._store.tasks.items() if key in keys]:
            task.is_being_cancelled = True  # never reset, although the key leaves `keys` once its task has finished
            if task.state is State.SUSPECTED:
                # The task will not run, so it need not wait. It still needs a claim, under which it is marked.
                self._store.probation.remove(task.key)
                self._steps.claim(task)
            elif task.state is State.AWAITING_PERMIT:
                self._steps.run(task)  # marks it as cancelled
