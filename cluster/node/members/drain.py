"""Drains this node: it gives up leadership, its partitions and its queued tasks, and lets running tasks finish.

Running tasks of a partition that is handed over are claimed, so that the next owner does not start them too. If all
voters are drained, they keep their partitions and lend the tasks to non-voting nodes.

Voters are the nodes that vote in Raft, and only they own partitions. `KeyService` is this node's access to the ledger,
the state that Raft replicates. A *claim* there gives one node the right to run a task. `flow` is the thread that starts
tasks, and `keeper` manages this node's partitions.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from quorate.cluster.engine.tables.drains import drained_nodes
from quorate.cluster.engine.tables.limits import LimitsState
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.members.partition_keeper import PartitionKeeper
from quorate.cluster.values.views import DrainState
from quorate.consensus import KeyService
from quorate.executor import Executor, Lane

HAND_OVER_S = 1.0  # per possible successor

_log = logging.getLogger(__name__)


class Drain:
    """Follows the operators' drain setting for `node`, which is this node's peer address."""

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
        """Whether this node is not drained, is still handing over partitions or running tasks, or is done."""
        if not self._is_drained:
            return DrainState.NONE
        is_done = self._keeper.has_drained and not self._flow.keys_in_flight(1)
        return DrainState.DONE if is_done else DrainState.UNDER_WAY

    def apply(self) -> None:
        """Apply the setting. Call this about once per second, and after an operator's change."""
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
            for successor in sorted({*self._ledger.members()} & self._ledger.linked() - drained):
                if self._ledger.hand_over(successor, timeout_s=HAND_OVER_S):
                    return
