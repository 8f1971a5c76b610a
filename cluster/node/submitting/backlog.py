"""Counts the cluster's backlog from the nodes' statuses, and passes it to admission control (shell)."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from quorate.cluster.engine.load.backlog_counts import BacklogCounter, NodeLoad
from quorate.cluster.engine.members.node_news import NodeNews
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.submitting.submits import Submits


class Backlog:
    """Used by the housekeeping thread.

    Args:
        submits: Receives each count.
        others: Knows the other nodes' handlers.
        own: This node's handlers.
        rules: Returns the operators' current rules.
        lane_for: Returns the current lane of a handler and kind.
        partition_count: Returns the number of partitions of the task topic, or 0 if it is unknown.
    """

    def __init__(
        self,
        submits: Submits,
        others: OtherNodes,
        *,
        own: Collection[str],
        rules: Callable[[], OperatorRules],
        lane_for: Callable[[str, str], str],
        partition_count: Callable[[], int],
    ) -> None:
        self._submits, self._rules, self._partition_count = submits, rules, partition_count
        self._counter = BacklogCounter(lane_for, lambda name: name in own or others.directory().has(name))
        self._delayed, self._delayed_ms = 0, 0  # kept during a change of leader

    def count(self, news: Sequence[NodeNews]) -> None:
        """Count the backlog in the news of all nodes, including this one, newest first."""
        now_ms = int(time.time() * 1000)
        if (delayed := next((one.delayed for one in news if one.delayed is not None), None)) is not None:
            self._delayed, self._delayed_ms = delayed, now_ms
        seen = self._counter.count(
            [NodeLoad(one.index, one.lanes, one.run_s) for one in news],
            partitions=self._partition_count(),
            paused=self._rules().paused,
            delayed=self._delayed,
            now_ms=now_ms,
        )
        self._submits.backlog_seen(replace(seen, complete_ms=min(seen.complete_ms, self._delayed_ms)))
