"""This node while operators want it to take no new work: leadership goes first, then its partitions, then what waits here (shell).

What runs ends here. What is left of a partition that was given up is claimed, so that the next reader does not run it beside this node, and
gets it when it is given back.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from quorate.cluster.engine.tables.drains import drained_nodes
from quorate.cluster.engine.tables.limits import LimitsState
from quorate.cluster.kafka.group_member import GroupMember
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.values.views import DrainState
from quorate.consensus import KeyService
from quorate.executor import Executor, Lane

HAND_OVER_S = 1.0  # to each of the others

_log = logging.getLogger(__name__)


class Drain:
    """`groups`: all that this node reads in Kafka."""

    def __init__(
        self,
        node: str,
        limits: Callable[[], LimitsState],
        keys: KeyService,
        executor: Executor,
        flow: FlowThread,
        groups: Sequence[GroupMember],
    ) -> None:
        self._node, self._limits, self._keys = node, limits, keys
        self._executor, self._flow, self._groups = executor, flow, groups
        self._is_drained = False

    @property
    def state(self) -> DrainState:
        if not self._is_drained:
            return DrainState.NONE
        is_over = all(group.has_left for group in self._groups) and not self._flow.in_hand(1)
        return DrainState.DONE if is_over else DrainState.UNDER_WAY

    def look(self) -> None:
        """About once a second, and when operators have changed something."""
        drained = drained_nodes(self._limits())
        is_drained = self._node in drained
        if is_drained:
            self._hand_over_leadership(drained)
        for group in self._groups:
            group.rests = is_drained
        if is_drained:
            self._executor.return_queued(lanes=tuple(Lane))
        if is_drained != self._is_drained:
            self._is_drained = is_drained
            _log.info("node_drained" if is_drained else "node_works_again")

    def _hand_over_leadership(self, drained: frozenset[str]) -> None:
        """To a member that takes work; if there is none that can lead, this node leads on."""
        if self._keys.statistics().is_leader:
            for successor in sorted({*self._keys.members()} & self._keys.linked() - drained):
                if self._keys.hand_over(successor, timeout_s=HAND_OVER_S):
                    return
