"""Handles the events that affect many of a node's tasks, such as a revoked partition or a shutdown.

This is part of `TaskLife`, the state machine for tasks that need a *claim*: the exclusive right to run a task, which a
node gets through Raft. Each public method handles one of the events in `events.py`. Most follow one of two rules:

- When the node loses a partition or shuts down, running tasks may finish, but no others start. The Kafka records of
  tasks that will not run here are *given back*, to be dispatched again.
- Claims belong to the node's *session*, which lasts while the node renews its lease. When the lease runs out or the
  session is replaced, other nodes can take the claims over, so the running tasks are stopped.
"""

from __future__ import annotations

from collections.abc import Container

from quorate.cluster.engine.life.claimed_task import ClaimedTask, State
from quorate.cluster.engine.life.events import RunsAdopted
from quorate.cluster.engine.life.steps import Steps
from quorate.cluster.engine.life.task_store import TaskStore
from quorate.cluster.values.log.records import Source


class NodeEvents:
    """Applies these events to the tasks in `store`. `steps` changes a task's state and queues the resulting I/O."""

    def __init__(self, store: TaskStore, steps: Steps) -> None:
        self._store, self._steps = store, steps

    def adopted(self, event: RunsAdopted) -> None:
        """Take over tasks that were started without a claim, as first attempts of at-least-once tasks are."""
        for record in event.records:
            task = ClaimedTask(record=record, state=State.RUNNING)
            assert record.task.key not in self._store.records, "a run without a claim beside a claimed task of its key"
            self._store.add(task)
            if event.is_revoked:
                self._claim_running(task)

    def _claim_running(self, task: ClaimedTask) -> None:
        """Claim a run that started without a claim, so that the next owner of its partition does not start it too."""
        task.is_partition_revoked = task.is_claiming = True
        previous_attempt = task.record.failed_attempt  # 0 unless the record is a retry
        self._steps.out.claims.append((task.key, previous_attempt))

    def revoked(self, assignment_id: tuple[Source, int]) -> None:
        """Start no more tasks from an assignment that has ended, and claim those that are running without a claim.

        An *assignment* is this node's ownership of a Kafka partition, or a loan of tasks from another node.
        """
        for task in self._store.all():
            self._give_back_duplicates(task, assignment_id)
            if task.record.origin.assignment_id == assignment_id:
                self._stop_starting(task)
                has_claim = task.attempt != 0  # the attempt number is assigned with the claim
                if task.state is State.RUNNING and not (has_claim or task.is_claiming):
                    self._claim_running(task)

    def _give_back_duplicates(self, task: ClaimedTask, assignment_id: tuple[Source, int] | None) -> None:
        """Give back the task's duplicates that came from `assignment_id`, or all of them if that is `None`.

        Duplicates are further records of the same task, which arrived while the task was already here.
        """
        duplicates, task.duplicates = task.duplicates, []
        for record in duplicates:
            if assignment_id in (None, record.origin.assignment_id):
                self._steps.give_back(record)
            else:
                task.duplicates.append(record)

    def _stop_starting(self, task: ClaimedTask) -> None:
        """Prevent a task from starting on this node. If it is only waiting, let go of it now."""
        task.is_partition_revoked = True  # also set for a shutdown, which gives up all partitions
        if task.state is State.SUSPECTED:  # suspected of crashing nodes, and held back without a claim
            self._steps.drop(task)
        elif task.state is State.SETTLING:  # claimed, and waiting to check whether an earlier attempt took effect
            self._steps.release(task)

    def stopping(self) -> None:
        """Start nothing more, because the node is shutting down. Running tasks may finish."""
        self._store.is_stopping = True
        for task in self._store.all():
            self._give_back_duplicates(task, None)
            self._stop_starting(task)

    def session_opened(self, session: int) -> None:
        """Switch to a newer session, and stop the runs that were claimed under an older one."""
        store = self._store
        if session > store.session:
            # Most tasks are stored in a compact form that implies the current session. `all` converts them to full
            # objects in `store.tasks`, which must happen now so that they record the old session.
            store.all()
            store.session, store.is_leased = session, True
            self._stop_unsafe_runs()

    def lease(self, *, is_held: bool) -> None:
        """Record whether the session's lease is held. If it is not, stop all claimed runs."""
        self._store.is_leased = is_held
        if not is_held:
            self._store.all()  # puts the compactly stored tasks in `store.tasks`, so that they are stopped too
        self._stop_unsafe_runs()

    def _stop_unsafe_runs(self) -> None:
        """Stop the runs whose claims are lost or about to be."""
        store = self._store
        for task in store.tasks.values():
            is_unsafe = task.session != store.session or not store.is_leased
            has_claim = task.attempt != 0
            if is_unsafe and has_claim and task.state is State.RUNNING:
                self._steps.stop(task)

    def cancels_changed(self, keys: Container[int]) -> None:
        """Record the IDs (`keys`) of the tasks being cancelled, and flag those tasks. This does not stop their runs."""
        self._store.cancelling = keys
        for key in [key for key in self._store.records if key in keys]:
            if (task := self._store.get(key)) is not None:
                task.is_being_cancelled = True  # never reset, although the key leaves `keys` once its task has finished
                if task.state is State.SUSPECTED:
                    # The task will not run, so it cannot crash the node and need not be held back. It still needs
                    # a claim, under which it is recorded as cancelled.
                    self._store.isolation.remove(key)
                    self._steps.claim(task)
