"""Drains this node when an operator asks for it, so that the node can be stopped without interrupting tasks.

A drained node lets its running tasks finish and starts no others. It withdraws the tasks that are queued in its
executor, and hands its Kafka partitions and the Raft leadership over to other nodes.

Only voters can own partitions. If all voters are drained, they therefore keep their partitions, and pass the tasks to
non-voting nodes to run.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.limits.drains import drained_nodes
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.partitions.partition_keeper import PartitionKeeper
from quorate.cluster.values.views import DrainState
from quorate.consensus import KeyService
from quorate.executor import Executor, Lane

HAND_OVER_S = 1.0  # the timeout of each attempt to transfer leadership

_log = logging.getLogger(__name__)


class Drain:
    """Starts and ends the drain of this node.

    Args:
        node: This node's peer address.
        limits: Returns the operators' settings, which include the drained nodes.
        ledger: This node's member of the Raft group.
        executor: Runs this node's tasks.
        flow: The thread that passes tasks to the executor.
        keeper: Acquires and hands over this node's partitions.
    """

    def __init__(
        self,
        node: str,
        limits: Callable[[], LimitsState],
        ledger: KeyService,
        executor: Executor,
        flow: FlowThread,
        keeper: PartitionKeeper,
    ) -> None:
        self._node, self._limits, self._ledger = node, limits, ledger
        self._executor, self._flow, self._keeper = executor, flow, keeper
        self._is_drained = False

    @property
    def state(self) -> DrainState:
        """The progress of the drain. It is done when no handover of a partition is pending and no task is in flight."""
        if not self._is_drained:
            return DrainState.NONE
        is_done = self._keeper.has_drained and not self._flow.keys_in_flight(1)
        return DrainState.DONE if is_done else DrainState.UNDER_WAY

    def apply(self) -> None:
        """Apply the operators' drain setting. Call this about once per second, and whenever the setting changes."""
        drained = drained_nodes(self._limits())
        is_drained = self._node in drained
        self._flow.is_drained = is_drained
        self._keeper.set_drained(is_drained)
        if is_drained:
            self._executor.return_queued(lanes=tuple(Lane))
            self._hand_over_leadership(drained)
        if is_drained != self._is_drained:
            self._is_drained = is_drained
            _log.info("node_drained" if is_drained else "node_works_again")

    def _hand_over_leadership(self, drained: frozenset[str]) -> None:
        """Transfer leadership to a voter that is not drained. If there is none, this node stays the leader."""
        if self._ledger.statistics().is_leader:
            voters = set(self._ledger.members())
            connected = self._ledger.linked()
            for successor in sorted((voters & connected) - drained):
                if self._ledger.hand_over(successor, timeout_s=HAND_OVER_S):
                    return
