"""Brings a node up to date before it refuses a task for a key that it does not know."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.values.dependencies import highest_key
from quorate.cluster.values.formats.envelope import KEY_MAX
from quorate.cluster.values.similar_tasks import SimilarTasks, keys_of
from quorate.cluster.values.task import NewTask
from quorate.consensus import ConsensusError, KeyService

BARRIER_S = 2.0  # the longest wait for this node's replica of the ledger to catch up with the leader


class CatchUp:
    """Thread-safe."""

    def __init__(self, ledger: KeyService, gate: KeyGate) -> None:
        self._ledger = ledger
        self._gate = gate

    def is_behind(self, tasks: Sequence[NewTask], timeout_s: float) -> bool:
        """Catch up if the tasks have a key that the replica has not seen issued. Return whether that failed."""
        distinct = [tasks.shared] if isinstance(tasks, SimilarTasks) else tasks
        keys = [*keys_of(tasks), *(highest_key(task.after) for task in distinct if task.after)]
        if max((key for key in keys if key <= KEY_MAX), default=0) < self._ledger.high_water():
            return False
        if not self._gate.is_confirmed.wait(min(BARRIER_S, timeout_s)):
            return True
        try:
            self._ledger.barrier(timeout_s=min(BARRIER_S, timeout_s))
        except (ConsensusError, TimeoutError):
            return True
        return False
