"""The part of `TaskLife`, the state machine for claimed tasks, that handles events which affect many tasks.

These are a revoked partition, cancellations, a shutdown, a new session and a change of the lease. `events.py` describes
each event.

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates. There, a *claim* gives one *session* (a
node's leased membership) the right to run a key, and a *mark* records the key as *executed*: finished, with any
outcome. The *fast path* runs first attempts of at-least-once tasks without a claim. A record is *given back* when it is
to be dispatched again. An *undisturbed* task is one that the store keeps in a compact form, until `TaskStore.all` or
`get` expands it.
"""

from __future__ import annotations

from collections.abc import Container

from quorate.cluster.engine.life.claimed_task import ClaimedTask, State
from quorate.cluster.engine.life.events import RunsAdopted
from quorate.cluster.engine.life.steps import Steps
from quorate.cluster.engine.life.task_store import TaskStore
from quorate.cluster.values.log.records import Source


class NodeEvents:
    """Applies each such event to the tasks in `store`, by taking `steps`."""

    def __init__(self, store: TaskStore, steps: Steps) -> None:
        self._store, self._steps = store, steps

    def adopted(self, event: RunsAdopted) -> None:
        """Take over runs from the fast path."""
        for record in event.records:
            task = ClaimedTask(record=record, state=State.RUNNING)
            assert record.task.key not in self._store.records, "a run without a claim beside a claimed task of its key"
            self._store.add(task)
            if event.is_revoked:
                self._claim_running(task)

    def _claim_running(self, task: ClaimedTask) -> None:
        """Claim a run that started without a claim, so that the next owner of its partition does not start it too."""
        task.is_partition_revoked = task.is_claiming = True
        self._steps.out.claims.append((task.key, task.record.after))

    def revoked(self, assignment_id: tuple[Source, int]) -> None:
        """Start nothing more from a partition or loan that this node has lost, and claim its unclaimed runs."""
        for task in self._store.all():
            self._give_back_duplicates(task, assignment_id)
            if task.record.origin.assignment_id == assignment_id:
                self._stop_starting(task)
                if task.state is State.RUNNING and not (task.attempt or task.is_claiming):
                    self._claim_running(task)

    def _give_back_duplicates(self, task: ClaimedTask, assignment_id: tuple[Source, int] | None) -> None:
        """Give back the further records of a key that came from `assignment_id`, or all of them."""
        duplicates, task.duplicates = task.duplicates, []
        for record in duplicates:
            if assignment_id in (None, record.origin.assignment_id):
                self._steps.give_back(record)
            else:
                task.duplicates.append(record)

    def _stop_starting(self, task: ClaimedTask) -> None:
        """Keep a task from starting here. One that is only waiting, for its turn or for a timer, is given up now."""
        task.is_partition_revoked = True
        if task.state is State.SUSPECTED:
            self._steps.drop(task)
        elif task.state is State.SETTLING:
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
            store.all()  # undisturbed tasks must record the old session before it changes
            store.session, store.is_leased = session, True
            self._stop_unsafe_runs()

    def lease(self, *, is_held: bool) -> None:
        """Record whether the session's lease is held. If it is not, stop all claimed runs."""
        self._store.is_leased = is_held
        if not is_held:
            self._store.all()  # converts the undisturbed tasks, so that their runs are stopped too
        self._stop_unsafe_runs()

    def _stop_unsafe_runs(self) -> None:
        """Stop the runs whose claims are lost or about to be."""
        store = self._store
        for task in store.tasks.values():
            is_unsafe = task.session != store.session or not store.is_leased
            if is_unsafe and task.attempt and task.state is State.RUNNING:
                self._steps.stop(task)

    def unwanted(self, keys: Container[int]) -> None:
        """Record which keys are being cancelled."""
        self._store.unwanted = keys
        for key in [key for key in self._store.records if key in keys]:
            if (task := self._store.get(key)) is not None:
                task.is_unwanted = True  # never reset, although the cancels table drops the key once it is executed
                if task.state is State.SUSPECTED:  # it will not run, so it need not wait to run in isolation
                    self._store.isolation.remove(key)
                    self._steps.claim(task)
