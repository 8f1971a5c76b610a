"""The invariants of `TaskLife`, shared by its unit tests and the dispatch simulation."""

from __future__ import annotations

from quorate.cluster.node.lifecycle.live_task import State
from quorate.cluster.node.lifecycle.task_life import TaskLife

WITH_A_CLAIM = (
    *(State.RUNNING, State.CHECKING, State.SETTLING, State.AWAITING_PERMIT),
    *(State.FAILING, State.RELEASING, State.DOUBTING),
)
WITHOUT_A_CLAIM = (State.RUNNING_UNCLAIMED, State.CLAIMING_RUN)


def check_invariants(life: TaskLife) -> None:
    """Assert that the tasks in flight are consistent. Call this after every event."""
    store = life._store
    for key, task in store.tasks.items():
        assert task.key == key == task.record.task.key
        assert all(each.task.key == key and each is not task.record for each in task.duplicates)
        assert task.attempt or task.state not in WITH_A_CLAIM, f"{task.state} without a claim"
        assert not task.attempt or task.state not in WITHOUT_A_CLAIM, f"{task.state} with a claim"
        assert task.session <= store.session
    waiting = {key for line in store.probation._waiting.values() for key in line}
    assert waiting == {key for key, task in store.tasks.items() if task.state is State.SUSPECTED}
    assert store.probation.admitted.keys() <= store.tasks.keys()
