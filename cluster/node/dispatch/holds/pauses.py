"""Holds back the tasks of the handlers, lanes and tenants that an operator has paused."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.node.dispatch.holds.available_tasks import AvailableTasks
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.instructions import NodeState
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Cause, Reason

HANDLER_PAUSED = Reason(Cause.HANDLER_PAUSED, "the handler is paused")
TENANT_PAUSED = Reason(Cause.TENANT_PAUSED, "the tenants of these tasks are paused")


class Pauses(Hold):
    def __init__(self, available: AvailableTasks, node: NodeState) -> None:
        self._available = available
        self._node = node
        self._of_tenants: dict[QueueId, None] = {}  # the queues to wake when their tenants are resumed

    def __len__(self) -> int:
        return len(self._of_tenants)

    def reason(self, queue: QueueId) -> Reason | None:
        if not self._node.is_paused(queue):
            return None
        rules = self._node.rules
        if queue.handler in rules.paused:
            return HANDLER_PAUSED
        if queue.tenant in rules.paused_tenants:
            return TENANT_PAUSED
        return Reason(Cause.LANE_PAUSED, f"lane {self._node.lane(queue)} is paused")

    def allow(self, queue: QueueId, wanted: int, now: float, wall_ms: int) -> int:
        return 0 if queue.tenant and self.withholds(queue, now, wall_ms) is TENANT_PAUSED else wanted

    def withholds(self, queue: QueueId, now: float, wall_ms: int) -> Reason | None:
        if (reason := self.reason(queue)) is TENANT_PAUSED:
            self._of_tenants[queue] = None
            self._available.held_back(queue)
        return reason

    def review(self, wall_ms: int) -> Iterator[int]:
        paused = self._node.rules.paused_tenants
        self._available.wake(queue for queue in self._of_tenants if queue.tenant not in paused)
        self._of_tenants = {
            each: None for each in self._of_tenants if each.tenant in paused and self._available.has_tasks(each)
        }
        yield len(self._of_tenants)
