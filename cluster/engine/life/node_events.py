"""The part of `TaskLife`, the state machine for claimed tasks, that handles events which affect many tasks.

These are a revoked partition, cancellations, a shutdown, a new session and a change of the lease. Each method handles
one of the events that `events.py` describes.

A *key* is a task's integer ID. A *claim* is an entry in the state that Raft replicates, and gives one *session* the
right to run a key. A session represents a node for as long as the node renews its *lease*. A task's `attempt` is 0
until it has a claim.

Tasks come from Kafka records. A record that this node will not run is *given back*, to be dispatched again. If more
records arrive for a key that is already here, they wait in the task's `duplicates`.

The store keeps most tasks in a compact form, which has no session or flags of its own. `TaskStore.all` and `get` expand
them to `ClaimedTask` objects, and only expanded tasks are in `TaskStore.tasks`.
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
        """Take over runs from the *fast path*, which runs first attempts of at-least-once tasks without a claim."""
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
                if task.state is State.RUNNING and not (task.attempt or task.is_claiming):
                    self._claim_running(task)

    def _give_back_duplicates(self, task: ClaimedTask, assignment_id: tuple[Source, int] | None) -> None:
        """Give back the task's duplicate records that came from `assignment_id`, or all of them if that is `None`."""
        duplicates, task.duplicates = task.duplicates, []
        for record in duplicates:
            if assignment_id in (None, record.origin.assignment_id):
                self._steps.give_back(record)
            else:
                task.duplicates.append(record)

    def _stop_starting(self, task: ClaimedTask) -> None:
        """Prevent a task from starting on this node. If it is only waiting, give it up now."""
        task.is_partition_revoked = True  # also set for a shutdown, which gives up all partitions
        if task.state is State.SUSPECTED:  # suspected of crashing nodes, and waiting for its turn without a claim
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
            store.all()  # expand the compact tasks now, so that they record the old session
            store.session, store.is_leased = session, True
            self._stop_unsafe_runs()

    def lease(self, *, is_held: bool) -> None:
        """Record whether the session's lease is held. If it is not, stop all claimed runs."""
        self._store.is_leased = is_held
        if not is_held:
            self._store.all()  # expand the compact tasks, so that their runs are stopped too
        self._stop_unsafe_runs()

    def _stop_unsafe_runs(self) -> None:
        """Stop the runs whose claims are lost or about to be."""
        store = self._store
        for task in store.tasks.values():
            is_unsafe = task.session != store.session or not store.is_leased
            if is_unsafe and task.attempt and task.state is State.RUNNING:
                self._steps.stop(task)

    def cancels_changed(self, keys: Container[int]) -> None:
        """Record the keys that are being cancelled, and flag their tasks. This does not stop their runs."""
        self._store.cancelling = keys
        for key in [key for key in self._store.records if key in keys]:
            if (task := self._store.get(key)) is not None:
                task.is_being_cancelled = True  # never reset, although the key leaves `keys` once its task has finished
                if task.state is State.SUSPECTED:
                    # The task will not run, so it cannot crash the node and need not wait for its turn. It still needs
                    # a claim, under which it is recorded as cancelled.
                    self._store.isolation.remove(key)
                    self._steps.claim(task)
