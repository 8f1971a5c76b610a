"""Keeps the tasks of a batch handler in the index until there are enough for a call, or they have waited long enough.

Tasks that wait here have no claim, use no share of a limit, and are not lost with the node. All queues of one handler
and kind fill the same batches, together with the tasks that other nodes offer.

The tasks of a call reach the executor in several parts, for example one for each loan. The executor collects the parts
until none has arrived for `GATHER_GAP_S`, which is therefore deducted from the wait here.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, field
from heapq import heappop, heappush

from quorate.cluster.node.dispatch.holds.available_tasks import AvailableTasks
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.instructions import NodeState
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Cause, Reason
from quorate.cluster.values.timings import GATHER_GAP_S
from quorate.executor.internal_api import CALL_BYTES_MAX

HandlerKind = tuple[str, str]


@dataclass(slots=True)
class _Batch:
    """A batch that is filling: the tasks and bytes of each queue that was held back, their totals, and its deadline."""

    queues: dict[QueueId, tuple[int, float]] = field(default_factory=dict)
    tasks: int = 0
    size_bytes: float = 0.0
    due_s: float = math.inf


class Filling(Hold):
    """The batches that are filling. A queue is woken when it gains tasks or its batch may start."""

    def __init__(self, available: AvailableTasks, node: NodeState) -> None:
        self._available = available
        self._node = node
        self._batches: dict[HandlerKind, _Batch] = {}
        self._released: dict[HandlerKind, tuple[int, set[QueueId]]] = {}  # how many tasks may start, and their queues
        self._deadlines: list[tuple[float, HandlerKind]] = []  # a heap, in which some entries are outdated

    def __bool__(self) -> bool:
        return bool(self._batches or self._released)

    def reason(self, queue: QueueId) -> Reason | None:
        batch = self._batches.get((queue.handler, queue.kind))
        if batch is None or queue not in batch.queues or (declared := self._node.batch(queue.handler)) is None:
            return None
        return Reason(
            Cause.BATCH, f"waiting up to {declared.wait_s:g} s for a batch of {declared.size:,} tasks to fill"
        )

    def blocks(self, queue: QueueId) -> bool:
        return False  # `allow` must count the new tasks

    @property
    def next_poll_s(self) -> float | None:
        return self._deadlines[0][0] if self._deadlines else None

    def applies_to(self, queue: QueueId) -> bool:
        declared = self._node.batch(queue.handler)
        return declared is not None and declared.wait_s > GATHER_GAP_S

    def allow(self, queue: QueueId, wanted: int, now: float, wall_ms: int) -> int:
        """Return how many of `wanted` tasks may be taken from the queue. Report those that were taken to `took`."""
        declared, name = self._node.batch(queue.handler), (queue.handler, queue.kind)
        if declared is None or declared.wait_s <= GATHER_GAP_S:
            return wanted
        if name not in self._released:
            batch = self._batches.setdefault(name, _Batch())
            self._count(queue, batch, declared.wait_s - GATHER_GAP_S, now, wall_ms)
            if not batch.tasks:
                del self._batches[name]
                return wanted  # the caller finds the queue empty
            if now >= batch.due_s or batch.size_bytes >= CALL_BYTES_MAX:
                self._release(name, batch.tasks)
            elif batch.tasks >= declared.size:
                self._release(name, batch.tasks - batch.tasks % declared.size)
            else:
                return 0
            # This queue is being served. If its tasks cannot start after all, waking it would cause a busy loop.
            self._available.cancel_wake(queue)
        allowed, queues = self._released[name]
        queues.add(queue)
        return min(wanted, allowed)

    def took(self, queue: QueueId, taken: int) -> None:
        """Record that tasks were taken from a queue. 0 means that it has no more for now."""
        name = queue.handler, queue.kind
        if name in self._released:
            allowed, queues = self._released.pop(name)
            if not (taken and self._available.has_tasks(queue)):
                queues.discard(queue)
            if allowed > taken and queues:
                self._released[name] = allowed - taken, queues

    def still_owed(self, queue: QueueId, tasks: int) -> None:
        """Let these tasks start without another wait. They were asked for, and will come in a later loan."""
        if tasks > 0 and self.applies_to(queue):
            allowed, queues = self._released.get((queue.handler, queue.kind), (0, set()))
            self._released[queue.handler, queue.kind] = allowed + tasks, queues | {queue}

    def poll(self, now: float, wall_ms: int) -> None:
        """Release the batches that have waited long enough."""
        while self._deadlines and self._deadlines[0][0] <= now:
            due_s, name = heappop(self._deadlines)
            if (batch := self._batches.get(name)) is not None and batch.due_s == due_s:
                self._release(name, batch.tasks)

    def review(self, wall_ms: int) -> Iterator[int]:
        """Forget the released batches whose tasks have left in another way, such as a loan or a purge."""
        self._released = {
            name: (allowed, queues)
            for name, (allowed, queues) in self._released.items()
            if any(map(self._available.has_tasks, queues))
        }
        yield len(self._released)

    def _count(self, queue: QueueId, batch: _Batch, hold_s: float, now: float, wall_ms: int) -> None:
        """Update the queue's part of the batch, and bring the deadline forward if its tasks require that."""
        tasks, size_bytes, since_ms, has_failed_call = self._available.contents(queue)
        tasks_before, bytes_before = batch.queues.pop(queue, (0, 0.0))
        batch.tasks += tasks - tasks_before
        batch.size_bytes += size_bytes - bytes_before
        if not tasks:
            return
        batch.queues[queue] = tasks, size_bytes
        waited_s = 0.0 if since_ms is None else (wall_ms - since_ms) / 1000
        due_s = now if has_failed_call else now + hold_s - max(0.0, waited_s)
        if due_s < batch.due_s - GATHER_GAP_S / 10:  # the two clocks are read at slightly different times
            batch.due_s = due_s
            heappush(self._deadlines, (due_s, (queue.handler, queue.kind)))

    def _release(self, name: HandlerKind, tasks: int) -> None:
        queues = self._batches.pop(name).queues
        self._released[name] = tasks, set(queues)
        self._available.wake(queues)
