"""Implements the `NodeState` protocol, through which the dispatcher queries the node's components.

The dispatcher chooses which queued task starts next, on the *flow thread*. A queue is the tasks with the same handler,
kind, priority and tenant. A task in flight is in one of two state machines: `FastPath` for first runs of at-least-once
tasks, or `TaskLife` for all others. `KeyService` is this node's access to the ledger, the state that Raft replicates.
"""

from __future__ import annotations

from collections.abc import Collection, Container
from dataclasses import dataclass

from quorate.cluster.engine.dispatch.instructions import AssignmentId
from quorate.cluster.engine.life.fast_path import FastPath
from quorate.cluster.engine.life.task_life import TaskLife
from quorate.cluster.engine.tables.cancels import CancelsTable
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.engine.tables.renames import Rename
from quorate.cluster.engine.tables.task_order import OrderTable
from quorate.cluster.node.code.labels import ClusterLabels
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import KeyService
from quorate.executor import Executor
from quorate.executor.handlers.parameters import misfit


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowContext:
    """The parts of a node that the flow thread works with."""

    settings: NodeSettings
    keys: KeyService
    executor: Executor
    limits: LimitsInForce
    labels: ClusterLabels
    others: OtherNodes
    cancels: CancelsTable
    orders: OrderTable


class LiveNodeState:
    """The node's state as the flow thread sees it. `key in state` is true for a key in flight here."""

    def __init__(self, context: FlowContext, fast_path: FastPath, life: TaskLife) -> None:
        self._context, self._handlers = context, context.executor.handlers
        self._fast_path, self._life, self.orders = fast_path, life, context.orders

    def __contains__(self, key: object) -> bool:
        return isinstance(key, int) and (key in self._fast_path or key in self._life)

    @property
    def in_flight(self) -> Container[int]:
        return self

    @property
    def rules(self) -> OperatorRules:
        """The operators' pauses, purges and renames."""
        return self._context.limits.rules()

    def keys_from(self, assignment_id: AssignmentId) -> list[int]:
        """Return the keys in flight that came from one partition assignment or one loan from another node."""
        claimed = self._life.records(self._life.keys())
        return [
            *self._fast_path.keys_from(assignment_id),
            *(one.task.key for one in claimed if one.origin.assignment_id == assignment_id),
        ]

    def peers(self) -> Collection[str]:
        return self._context.keys.linked()

    def is_paused(self, queue: QueueId) -> bool:
        rules = self.rules
        if queue.handler in rules.paused:
            return True
        return (
            bool(rules.paused_lanes)
            and self._context.labels.lane_for(queue.handler, queue.kind).value in rules.paused_lanes
        )

    def can_run(self, queue: QueueId) -> bool:
        """Return whether this node should run the queue's tasks.

        Arguments that do not fit this node's version of the handler are left to a node whose version they fit. If they
        fit no version, the tasks run here.
        """
        declared = self._handlers.get(queue.handler)
        if declared is None or queue.call is None or misfit(declared.parameters, *queue.call) is None:
            return declared is not None
        versions = self._context.others.directory().parameters(queue.handler)
        return all(misfit(parameters, *queue.call) is not None for parameters in versions)

    def rename(self, queue: QueueId) -> tuple[Rename, str] | None:
        """Return the rename that applies to the queue's handler and the lane of the new handler, or None."""
        rules = self.rules
        if queue.handler not in rules.renames or queue.handler in rules.paused:
            return None
        directory = self._context.others.directory()
        rename = rules.new_name(queue.handler, lambda name: name in self._handlers or directory.has(name))
        return None if rename is None else (rename, self._context.labels.lane_for(rename.new, queue.kind).value)

    def cancellations(self) -> int:
        """Return a number that increases whenever the table of cancellations changes."""
        return self._context.cancels.state.number
