"""Implements the `NodeState` protocol, through which the dispatcher queries the node's components.

A task is *in flight* from when it is dispatched until it is finished or returned to its queue.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Protocol

from quorate.cluster.node.cancels.cancel_answer import unacknowledged_sessions
from quorate.cluster.node.cancels.cancels_table import CancelsTable
from quorate.cluster.node.dispatch.instructions import AssignmentId
from quorate.cluster.node.flow.fresh_results import FreshResults
from quorate.cluster.node.handlers.labels import ClusterLabels
from quorate.cluster.node.interfaces import AnyExecutor, Links, SessionLedger
from quorate.cluster.node.lifecycle.live_task import Record, State
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.cluster.node.lifecycle.terms import HandlerTerms
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.cluster.values.formats.envelope import GUARANTEE, Envelope
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Cause, Reason, Waiting
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.timings import Timings
from quorate.cluster.watched_thread import Failed
from quorate.consensus import KeyService
from quorate.executor import Batch, Capacity, Executor, Guarantee, HandlerError, Limit
from quorate.executor.internal_api import code_of, misfit

CHECK = Reason(Cause.CHECK, "waiting for the check of whether the task has already taken effect")
WAITING_STATES = {
    State.SETTLING: CHECK,
    State.CHECKING: CHECK,
    State.SUSPECTED: Reason(Cause.PROBATION, "waiting to run in isolation, after nodes died with such tasks in flight"),
}


class FlowContext(Protocol):
    """The parts with which tasks are run in one executor: the node's own, or a worker's.

    Attributes:
        ledger: The ledger, under the session that claims the tasks.
        links: Carries the messages to other nodes.
        has_worker: Returns whether a connected worker of this node has a handler.
        directory: Returns the handlers of all other nodes and workers.
        limits: The limits and rules that operators have set.
        labels: Knows the lane of each handler.
        others: The latest status of the other nodes, and the handlers that they have.
        cancels: The pending cancellations.
        orders: The order of tasks that share an order key.
        permits: The usage of the named limits.
        result_floor: Returns the key below which a missing result may count as gone (`node/results/floors.py`).
        failed: Called with the exception if a thread dies.
    """

    settings: NodeSettings
    timings: Timings
    limits: LimitsInForce
    labels: ClusterLabels
    others: OtherNodes
    cancels: CancelsTable
    orders: OrderTable
    permits: PermitsTable

    @property
    def links(self) -> Links: ...

    @property
    def has_worker(self) -> Callable[[str], bool]: ...

    @property
    def directory(self) -> Callable[[], HandlerDirectory]: ...

    @property
    def result_floor(self) -> Callable[[], int]: ...

    @property
    def fresh_results(self) -> FreshResults: ...

    @property
    def failed(self) -> Failed: ...

    @property
    def ledger(self) -> SessionLedger: ...

    @property
    def executor(self) -> AnyExecutor: ...


class NodeContext(FlowContext, Protocol):
    """The parts of a node that most other parts work with. `LocalParts` constructs them."""

    @property
    def ledger(self) -> KeyService: ...

    @property
    def executor(self) -> Executor: ...

    @property
    def why_not_ready(self) -> Callable[[], str]: ...


class AllInFlight:
    """The tasks in flight in all executors of a node. Any thread may look them up.

    Attributes:
        lives: One for each executor. Replaced as a whole.
        predecessors: See `NodeState.predecessors`.
        unwritten_bytes: See `NodeState.unwritten_bytes`. The flow thread updates it before it dispatches.
    """

    def __init__(self) -> None:
        self.lives: Sequence[TaskLife] = ()
        self.unwritten_bytes = 0
        self.predecessors: dict[int, int] = {}

    def __contains__(self, key: object) -> bool:
        return any(key in life for life in self.lives)

    def keys(self) -> set[int]:
        return set[int]().union(*(tuple(life.keys()) for life in self.lives))  # each copy is atomic

    def record(self, key: int) -> Record | None:
        return next((life.record(key) for life in self.lives if key in life), None)

    def state(self, key: int) -> State | None:
        return next((life.state(key) for life in self.lives if key in life), None)


class LiveNodeState:
    """The node's state, as it applies to one executor. The flow thread sets `is_drained` and `is_connected`.

    Attributes:
        checked_at: By key, since when each task has waited for a worker slot after its check.
        lost: Returns the dependencies that will never finish or be retried.
    """

    def __init__(
        self,
        context: FlowContext,
        life: TaskLife,
        all_in_flight: AllInFlight,
        permits: TaskPermits,
        terms: HandlerTerms,
    ) -> None:
        self._context = context
        self.handlers = context.executor.handlers
        self._terms = terms
        self._life = life
        self.in_flight = all_in_flight
        self.orders = context.orders
        self.permits = permits
        self.in_flight_bytes: Mapping[str, int] = life.in_flight_bytes
        self.address = context.settings.listen
        self.name = context.settings.name
        self.is_drained = self.is_connected = False
        self.predecessors = all_in_flight.predecessors
        self.checked_at: dict[int, float] = {}
        self.lost: Callable[[], Mapping[int, str]] = dict

    @property
    def unwritten_bytes(self) -> int:
        return self.in_flight.unwritten_bytes

    @property
    def rules(self) -> OperatorRules:
        """The operators' pauses, purges and renames."""
        return self._context.limits.rules()

    def keys_from(self, assignment_id: AssignmentId) -> list[int]:
        """Return the keys in flight that came from one partition assignment or one loan from another node."""
        records = (record for life in self.in_flight.lives for record in life.records(life.keys()))
        return [record.task.key for record in records if record.origin.assignment_id == assignment_id]

    def in_other_executors(self, keys: Sequence[int]) -> set[int]:
        others = (life.keys() for life in self.in_flight.lives if life is not self._life)
        return set[int]().union(*(in_flight & set(keys) for in_flight in others if not in_flight.isdisjoint(keys)))

    def batch(self, handler: str) -> Batch | None:
        """Return the handler's `batch` option, if this node has the handler."""
        declared = self.handlers.get(handler)
        return None if declared is None else declared.batch

    def borrowers_batch(self, handler: str) -> Batch | None:
        return self._context.directory().batches.get(handler) or self.batch(handler)

    def limits(self, handler: str) -> Sequence[Limit]:
        """Return the handler's `limits` option, from another node if this one does not have the handler."""
        if (declared := self.handlers.get(handler)) is not None:
            return declared.limits
        versions = list(self._context.directory().limits.get(handler, ()))
        return (versions[0] or ()) if len(versions) == 1 else ()

    def knows_limits(self, handler: str) -> bool:
        """Return whether all other nodes that have the handler are known to declare just these `limits`."""
        return set(self._context.directory().limits.get(handler, ())) == {tuple(self.limits(handler))}

    def limit(self, kind: Kind, handler: str) -> int | None:
        return self._context.limits.state().value(kind, handler)

    def capacity(self) -> Capacity:
        return self._context.executor.capacity()

    def settle_s(self, envelope: Envelope) -> float:
        """Return how long the task would wait for its check, if an earlier attempt may have taken effect."""
        with suppress(HandlerError):
            terms = self._terms.terms(envelope.handler, envelope.options.get(GUARANTEE))
            return terms.settle_s if terms.guarantee is Guarantee.EXACTLY_ONCE else 0.0
        return 0.0

    def waiting_in_flight(self) -> list[Waiting]:
        """Return the tasks in flight that wait for their check or for their probation."""
        tasks = self._life.in_states(*WAITING_STATES)
        counts = Counter((task.record.task.handler, WAITING_STATES[task.state]) for task in tasks)
        return [Waiting(handler, reason, count) for (handler, reason), count in counts.items()]

    def checked_queues(self) -> list[QueueId]:
        """Return the queue of each task that has passed its check, and waits until the executor has room for it."""
        return [record.origin.queue for record in filter(None, map(self._life.record, self.checked_at))]

    def waiting_parents(self) -> dict[int, QueueId]:
        """Return the queues of the running tasks that wait for other tasks, by key."""
        records = filter(None, map(self._life.record, self._context.executor.waiting_tasks))
        return {record.task.key: record.origin.queue for record in records}

    def peers(self) -> Collection[str]:
        return self._context.links.linked()

    def is_for_workers(self, handler: str) -> bool:
        return handler in self._context.directory().on_workers

    def has_worker(self, handler: str) -> bool:
        return self._context.has_worker(handler)

    def is_paused(self, queue: QueueId) -> bool:
        """Return whether an operator has paused the queue's handler, lane or tenant."""
        rules = self.rules
        if queue.handler in rules.paused or queue.tenant in rules.paused_tenants:
            return True
        return bool(rules.paused_lanes) and self.lane(queue) in rules.paused_lanes

    def lane(self, queue: QueueId) -> str:
        return self._context.labels.lane_for(queue.handler, queue.kind).value

    def can_run(self, queue: QueueId) -> bool:
        """Return whether this node should run the queue's tasks.

        The node needs the handler, and normally that is enough. But nodes can have versions of it with different
        parameters. If some version does not accept the tasks' arguments, `queue.call` describes those arguments. The
        tasks are then left to a node whose version accepts them, and run here if there is no such node. Likewise,
        a worker whose code has rejected the arguments leaves the tasks to one with other code.
        """
        declared = self.handlers.get(queue.handler)
        if declared is None:
            return False
        if code_of(declared) in queue.rejected_by:
            return not self._context.directory().has_other_code(queue.handler, queue.rejected_by, queue.call)
        # `misfit` returns why the arguments do not match the parameters, or None if they match.
        if queue.call is None or misfit(declared.parameters, *queue.call) is None:
            return True
        versions = self._context.directory().parameters(queue.handler)
        fits_another_version = any(misfit(parameters, *queue.call) is None for parameters in versions)
        return not fits_another_version

    def rename(self, queue: QueueId) -> tuple[Rename, str] | None:
        """Return an operator's rename of the queue's handler, paired with the new handler's lane, or None."""
        rules = self.rules
        if queue.handler not in rules.renames or queue.handler in rules.paused:
            return None
        directory = self._context.directory()
        rename = rules.new_name(queue.handler, lambda name: name in self.handlers or directory.has(name))
        return None if rename is None else (rename, self._context.labels.lane_for(rename.new, queue.kind).value)

    def cancellations(self) -> int:
        """Return a number that increases whenever the table of cancellations changes."""
        return self._context.cancels.state.number

    def unacknowledged_cancels(self, keys: Sequence[int]) -> set[int]:
        """Return those of the keys that have a cancellation which some open session has not acknowledged."""
        state = self._context.cancels.state
        if not (state.unwanted and (cancelled := [key for key in keys if key in state.unwanted])):
            return set()
        sessions = [each.number for each in self._context.ledger.sessions() if each.open]
        return {key for key in cancelled if unacknowledged_sessions(state, state.unwanted[key].number, sessions)}
