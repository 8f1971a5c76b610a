"""Lists a node's holds, and combines their answers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from quorate.cluster.node.dispatch.holds.available_tasks import AvailableTasks
from quorate.cluster.node.dispatch.holds.closing_bursts import ClosingBursts
from quorate.cluster.node.dispatch.holds.filling import Filling
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.holds.limiting import Limiting
from quorate.cluster.node.dispatch.holds.parents import Parents
from quorate.cluster.node.dispatch.holds.pauses import Pauses
from quorate.cluster.node.dispatch.holds.this_node import Availability, InFlight
from quorate.cluster.node.dispatch.holds.workers import Workers
from quorate.cluster.node.dispatch.instructions import NodeState, Slots
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Reach, Reason


class Holds:
    """All holds of a node. The caller passes in those to which it also reports events."""

    def __init__(
        self,
        available: AvailableTasks,
        filling: Filling,
        limiting: Limiting,
        closing_bursts: ClosingBursts,
        in_flight: InFlight,
        node: NodeState,
    ) -> None:
        self._pauses = Pauses(available, node)
        self._workers = Workers(node)
        self._limiting = limiting
        self._filling = filling
        # A task must pass these at every step toward its start. The others only decide when it is taken.
        self._at_every_step: tuple[Hold, ...] = (self._pauses, Availability(node))
        # These may apply on every node, and so also keep a queue from being offered.
        self._shared = (*self._at_every_step, filling, limiting)
        parents = Parents(available, limiting.free_units, node)
        self._all = (*self._shared, closing_bursts, parents, in_flight, self._workers)

    def may_run(self, queue: QueueId) -> bool:
        """Return whether a task that was taken, borrowed or granted its permit may go on to start."""
        return not any(hold.reason(queue) for hold in self._at_every_step)

    def may_dispatch(self, queue: QueueId) -> bool:
        """Return whether the dispatcher may choose this queue."""
        for hold in self._all:  # noqa: SIM110 faster than any(), and called for every choice
            if hold.blocks(queue):
                return False
        return True

    def may_skip_the_index(self, queue: QueueId) -> bool:
        """Return whether a due task from a delay tier may start directly. Only the index can hold a task back."""
        return self.may_run(queue) and not (self._limiting.applies_to(queue) or self._filling.applies_to(queue))

    def allow(self, queue: QueueId, count: int, now: float, wall_ms: int) -> int:
        """Return how many of `count` tasks may be taken from the chosen queue. Report the result to `took`."""
        for hold in self._all:
            count = count and hold.allow(queue, count, now, wall_ms)
        return count

    def took(self, queue: QueueId, count: int) -> None:
        self._filling.took(queue, count)

    def withholds(self, queue: QueueId, now: float, wall_ms: int) -> Reason | None:
        """Return why the queue must not be offered to other nodes, if so."""
        return next(filter(None, (hold.withholds(queue, now, wall_ms) for hold in self._shared)), None)

    def follow(self, slots: Slots | None) -> None:
        """Take the executor's reasons from the slots that a round is filling or, with None, from its current ones."""
        self._workers.follow(slots)

    def poll_times(self) -> list[float | None]:
        return [hold.next_poll_s for hold in self._all]

    def poll(self, now: float, wall_ms: int) -> None:
        for hold in self._all:
            hold.poll(now, wall_ms)

    def review(self, wall_ms: int) -> Iterator[int]:
        for hold in self._all:
            yield from hold.review(wall_ms)

    def explain(self, queue: QueueId, wall_ms: int) -> list[Reason]:
        """Return why this node would not start a task of the queue now. The task may be in any node's partition."""
        found = [reason for hold in self._all if (reason := hold.explain(queue, wall_ms)) is not None]
        local = _most_important_local(found)
        return [reason for reason in found if reason.is_everywhere] + ([local] if local else [])

    def shared_reason(self, queue: QueueId) -> Reason | None:
        """Return why no node may start the queue's tasks, if so."""
        return next((reason for reason in _reasons(self._shared, queue) if reason.is_everywhere), None)

    def local_reason(self, queue: QueueId) -> Reason | None:
        """Return why this node does not start the queue's tasks, although another node might."""
        return _most_important_local(_reasons(self._all, queue))

    def pause_reason(self, queue: QueueId) -> Reason | None:
        return self._pauses.reason(queue)

    def worker_reason(self, queue: QueueId) -> Reason | None:
        """Return why a task in flight that needs only a worker does not start."""
        return self._workers.reason(queue)

    def permit_reason(self, queue: QueueId) -> Reason | None:
        """Return why a task in flight that needs a permit and a worker does not start."""
        return self._limiting.reason(queue) or self._workers.reason(queue)


def _reasons(holds: Sequence[Hold], queue: QueueId) -> Iterator[Reason]:
    return (reason for hold in holds if (reason := hold.reason(queue)) is not None)


def _most_important_local(reasons: Iterable[Reason]) -> Reason | None:
    """Choose among the reasons that apply only here. If the node cannot run the tasks at all, that comes first."""
    local = [reason for reason in reasons if not reason.is_everywhere]
    absent = next((reason for reason in local if reason.cause.reach is Reach.ABSENT), None)
    return absent or min(local, key=lambda reason: reason.cause.value, default=None)
