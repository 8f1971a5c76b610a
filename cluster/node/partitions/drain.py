"""Drains this node when an operator asks for it, so that the node can be stopped without interrupting tasks.

A drained node lets its running tasks finish and starts no others. It withdraws the tasks that are queued in its
executor, and hands its Kafka partitions and the Raft leadership over to other nodes.

Only voters can own partitions. If all voters are drained, they therefore keep their partitions, and pass the tasks to
non-voting nodes to run.
"""

from __future__ import annotations

import logging

from quorate.cluster.node.flow.executor_flow import ExecutorFlow
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.limits.drains import drained_nodes
from quorate.cluster.node.partitions.partition_keeper import PartitionKeeper
from quorate.cluster.values.views import DrainState
from quorate.executor import Lane

HAND_OVER_S = 1.0  # the timeout of each attempt to transfer leadership

_log = logging.getLogger(__name__)


class Drain:
    """Starts and ends the drain of this node.

    Args:
        context: The parts that the whole node shares.
        flow: The thread that passes tasks to the executor.
        keeper: Acquires and hands over this node's partitions.
    """

    def __init__(self, context: NodeContext, flow: ExecutorFlow, keeper: PartitionKeeper) -> None:
        self._context = context
        self._flow = flow
        self._keeper = keeper
        self._is_drained = False

    @property
    def state(self) -> DrainState:
        """The progress of the drain. It is done when no handover of a partition is pending and no task is in flight."""
        if not self._is_drained:
            return DrainState.NONE
        is_done = self._keeper.has_drained and not len(self._flow.tasks)
        return DrainState.DONE if is_done else DrainState.UNDER_WAY

    def apply(self) -> None:
        """Apply the operators' drain setting. Call this about once per second, and whenever the setting changes."""
        drained = drained_nodes(self._context.limits.state())
        is_drained = self._context.settings.listen in drained
        self._flow.is_drained = is_drained
        self._context.executor.is_drained = is_drained
        self._keeper.set_drained(is_drained)
        if is_drained:
            self._context.executor.return_queued(lanes=tuple(Lane))
            self._hand_over_leadership(drained)
        if is_drained != self._is_drained:
            self._is_drained = is_drained
            _log.info("node_drained" if is_drained else "node_works_again")

    def _hand_over_leadership(self, drained: frozenset[str]) -> None:
        """Transfer leadership to a voter that is not drained. If there is none, this node stays the leader."""
        if self._context.ledger.statistics().is_leader:
            voters = set(self._context.ledger.members())
            connected = self._context.ledger.linked()
            for successor in sorted((voters & connected) - drained):
                if self._context.ledger.hand_over(successor, timeout_s=HAND_OVER_S):
                    return
