"""Brings a node up to date before it refuses a task for a key or a handler that it does not know.

Its replica may lag, above all after a restart, and lack a reservation, a worker's declarations or a rename.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.values.dependencies import highest_key
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.envelope import KEY_MAX
from quorate.cluster.values.similar_tasks import SimilarTasks, keys_of
from quorate.cluster.values.task import NewTask
from quorate.consensus import ConsensusError, KeyService

BARRIER_S = 2.0  # the longest wait for this node's replica of the ledger to catch up with the leader
HANDLER_UNSURE = "this node cannot yet tell whether a worker has the handler {!r}: try again, on this node or another"


class CatchUp:
    """Thread-safe. `others` supplies `known` with the workers' handlers in the replica."""

    def __init__(self, ledger: KeyService, gate: KeyGate, known: KnownHandlers, others: OtherNodes) -> None:
        self._ledger = ledger
        self._gate = gate
        self._known = known
        self._others = others

    def is_behind(self, tasks: Sequence[NewTask], timeout_s: float) -> bool:
        """Catch up if a task has an unknown key or handler. Return whether that failed."""
        distinct = [tasks.shared] if isinstance(tasks, SimilarTasks) else tasks
        keys = [*keys_of(tasks), *(highest_key(task.after) for task in distinct if task.after)]
        knows_keys = max((key for key in keys if key <= KEY_MAX), default=0) < self._ledger.high_water()
        knows_handlers = all(map(self._knows, {task.handler for task in distinct if not task.awaits_handler}))
        return not ((knows_keys and knows_handlers) or self._catch_up(timeout_s, with_workers=not knows_handlers))

    def for_handler(self, handler: str) -> None:
        """Catch up if the handler is unknown. Raises `Unavailable`."""
        if not (self._knows(handler) or self._catch_up(BARRIER_S, with_workers=True)):
            raise Unavailable(HANDLER_UNSURE.format(handler))

    def _knows(self, handler: str) -> bool:
        return self._known.knows(self._known.resolve_rename(handler))

    def _catch_up(self, timeout_s: float, *, with_workers: bool) -> bool:
        if not self._gate.is_confirmed.wait(min(BARRIER_S, timeout_s)):
            return False
        try:
            self._ledger.barrier(timeout_s=min(BARRIER_S, timeout_s))
        except (ConsensusError, TimeoutError):
            return False
        if with_workers:
            self._others.refresh_workers()
        return True
