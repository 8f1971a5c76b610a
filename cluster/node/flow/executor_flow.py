"""Runs tasks in one executor: the node's own, or a worker's.

Two objects do the work, and this module passes tasks between them. The executor's `Feed` decides which queued records
to start. It does no I/O, but returns instructions, which `execute` carries out. `TasksInFlight` follows each task until
its record is *settled*: either completed, or given back to its queue.

In a turn, the flow thread calls `begin`, `handle` for each item of input, `receive`, `dispatch` and `send`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, Protocol

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.dispatch.feed import Feed
from quorate.cluster.node.dispatch.instructions import (
    Deliver,
    Discard,
    Effect,
    Instruction,
    Permit,
    RequestPermits,
    Withdraw,
)
from quorate.cluster.node.dispatch.task_queues import TaskQueues
from quorate.cluster.node.flow.gathering import Waits
from quorate.cluster.node.flow.inbox import (
    Acknowledgments,
    CostCorrections,
    DoneKeys,
    FlowInbox,
    Item,
    PermitsAnswer,
    Running,
    Signal,
)
from quorate.cluster.node.flow.node_state import WAITING_STATES, FlowContext
from quorate.cluster.node.flow.tasks_in_flight import TasksInFlight
from quorate.cluster.node.lifecycle.instructions import Complete
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Reason
from quorate.executor import ExecutorError, Outcome, Status

TICK_S = 0.05  # the longest sleep between turns while tasks are waiting, or in flight and not gathered
IDLE_TICK_S = 0.25  # the longest sleep otherwise
QUIET_TICK_S = 2.0  # the longest sleep once the node has had no task and no input for this long
DRAIN_POLL_S = 0.02
WAITERS_EXPECTED_S = 30.0  # how long no mark is delayed after a caller has waited
IN_FLIGHT_BYTES_MAX = 256 << 20  # no task starts while the records in flight and the unwritten results take more
NEVER_STARTED = (Status.RETURNED, Status.EXPIRED, Status.UNKNOWN_HANDLER)


class LeaderContact(Protocol):
    """Reports whether this node has lost contact with the Raft leader, so that its ledger may be outdated."""

    @property
    def is_cut_off(self) -> bool: ...


class SharedParts(NamedTuple):
    """What the executors of a node have in common.

    Attributes:
        carry_out: Carries out the instructions that concern the whole node.
        turn_lock: Held during each turn.
    """

    queues: TaskQueues
    waits: Waits
    carry_out: Callable[[Effect, float], None]
    turn_lock: threading.Lock


class ExecutorFlow:
    """Any thread may use the attributes and the methods before `begin`.

    Attributes:
        is_drained: Set from outside while an operator has drained the node or disabled the worker. No more tasks then
            start in this executor.
        waiting: How many tasks the executor could start if it had the capacity, by handler and kind. This decides the
            size of its pools, and its share of each cluster-wide limit.
        contact: Set this before the first turn.
    """

    contact: LeaderContact

    def __init__(
        self, context: FlowContext, shared: SharedParts, tasks: TasksInFlight, feed: Feed, inbox: FlowInbox
    ) -> None:
        self.tasks = tasks
        self.feed = feed
        self.inbox = inbox
        self.is_drained = False
        self.waiting: Mapping[tuple[str, str], int] = {}
        self._context = context
        self._shared = shared
        self._permits = tasks.state.permits
        self._has_tenants = False
        self._next_publish_s = 0.0
        inbox.can_wait, inbox.needs_room = tasks.can_wait, tasks.needs_room

    @property
    def may_start(self) -> bool:
        return self.tasks.state.is_connected and not (self.tasks.is_stopping or self.is_drained)

    @property
    def is_busy(self) -> bool:
        """Whether tasks are waiting, or in flight and not gathered."""
        return len(self.tasks) > len(self.tasks.gathering.outcomes) or bool(self.waiting)

    def reasons(self, queue: QueueId, key: int) -> list[Reason]:
        """Return why the executor does not start a task of this queue. The call blocks until the turn has ended."""
        with self._shared.turn_lock:
            if (state := self.tasks.life.state(key)) in WAITING_STATES:
                return [WAITING_STATES[state]]
            return self.feed.holds.explain(queue, wall_clock_ms())

    def permits_changed(self) -> None:
        if self.feed.limiting.has_waiters:
            self.inbox.wake()

    def stop_running(self) -> None:
        """Offer nothing more to the executor. Call this before the executor stops."""
        self.tasks.is_stopping = True
        self.inbox.put(Signal.STOP)

    def begin(self, now: float, wall_ms: int) -> None:
        tasks = self.tasks
        tasks.state.is_connected = not self.contact.is_cut_off
        tasks.state.is_drained = self.is_drained or tasks.is_stopping
        tasks.needs_slots = True  # a task that ends from now on may have been counted as running
        self._permits.account.tick(now, wall_ms)
        tasks.apply_cancellations(now)

    def handle(self, item: Item, now: float, wall_ms: int) -> None:
        """Pass one item of input to the tasks in flight or to the feed."""
        tasks = self.tasks
        match item:
            case DoneKeys(keys=keys, run_s=run_s):  # tasks that returned None
                self._charge_tenants(run_s.items())
                if self._permits:
                    self._permits.ran(((key, run_s.get(key, 0.0)) for key in keys), wall_ms)
                tasks.done(keys, run_s, now)
            case list():  # outcomes from the executor
                self._charge_tenants((one.key, one.wall_s) for one in item if one.wall_s)
                if self._permits:
                    self._permits.ran(((one.key, one.wall_s) for one in item if _may_have_started(one)), wall_ms)
                tasks.ended(item, now)
            case Acknowledgments(keys=keys):
                tasks.acknowledged(keys, now)
            case CostCorrections(costs=costs):
                for key, cost in costs:
                    self._permits.correct(key, cost, now_ms=wall_ms)
            case Running(tasks=running):
                self._permits.running(running, wall_ms)
            case PermitsAnswer(number=number, granted=granted):
                self.execute(self.feed.permits_answered(number, granted, now), now)
            case Signal.STOP:  # any other signal only wakes the thread
                tasks.stopping(now)

    def receive(self, now: float) -> None:
        """Process the answers of Kafka and the ledger."""
        if finishing := self.tasks.receive(now):
            self._shared.queues.requeue_successors(finishing, now)
        self._report_settled(now)

    def dispatch(self, now: float, wall_ms: int) -> None:
        """Start as many tasks as the executor has room for."""
        if self.may_start and self.feed.rounds.has_candidates():
            free_bytes = (
                IN_FLIGHT_BYTES_MAX - self.tasks.life.in_flight_bytes.total() - self.tasks.state.unwritten_bytes
            )
            self.execute(self.feed.dispatch(self.tasks.capacity(), free_bytes, now, wall_ms), now)

    def send(self, now: float, *, has_mark_waiters: bool) -> None:
        """Pass the tasks that may start to the executor, and make the calls to Kafka and the ledger that are due."""
        self.tasks.turn(now, has_mark_waiters=has_mark_waiters, has_backlog=bool(self.waiting))
        self._report_settled(now)  # dispatching and `tasks.turn` may have settled more records
        if self._permits and self._permits.is_look_due(now):
            with suppress(ExecutorError):  # the units stay held until the next look, or until the runs end
                self._context.executor.report_running(lambda running: self.inbox.put(Running(running)))

    def publish(self, now: float) -> None:
        """Update what other threads read. Call this at the end of a turn."""
        self.tasks.needs_slots = self.feed.rounds.has_candidates()
        if now >= self._next_publish_s:
            self._next_publish_s = now + TICK_S
            waiting = self.tasks.waiting()
            if self.may_start:
                waiting += self.feed.waiting()
            paused, handlers = self.tasks.state.rules.paused, self._context.executor.handlers
            self.waiting = {
                (handler, kind): count
                for (handler, kind), count in waiting.items()
                if handler in handlers and handler not in paused
            }
            self._context.executor.expect(self.waiting)  # lets the pools grow to meet the demand

    def execute(self, instructions: Sequence[Instruction], now: float) -> None:
        """Carry out instructions, in order."""
        deliveries: list[Deliver] = []
        for instruction in instructions:
            if isinstance(instruction, Deliver):
                deliveries.append(instruction)
            else:
                self._deliver(deliveries, now)
                self._carry_out(instruction, now)
        self._deliver(deliveries, now)

    def _deliver(self, deliveries: list[Deliver], now: float) -> None:
        """Start these tasks, and clear the list. The classifier decides which of them need a claim."""
        if deliveries:
            self._shared.queues.counters["delivered"] += sum(len(records.offsets) for records, _ in deliveries)
            self._has_tenants = self._has_tenants or any(records.origin.queue.tenant for records, _ in deliveries)
            if any(records.origin.queue.dependent for records, _ in deliveries):  # the next link may wait for the mark
                self._shared.waits.expected_until_s = now + WAITERS_EXPECTED_S
            self.tasks.deliver(self.tasks.classifier.events_of(deliveries), now)
            deliveries.clear()

    def _carry_out(self, instruction: Effect, now: float) -> None:
        tasks = self.tasks
        match instruction:
            case RequestPermits(number=number, command=command):
                self._context.ledger.command_future(command).add_done_callback(partial(self._answered, number))
            case Permit(keys=keys):
                tasks.permit(keys, now)
            case Withdraw(keys=keys, has_expired=has_expired):
                tasks.withdraw(keys, Status.EXPIRED if has_expired else Status.RETURNED, now)
            case Discard(records=records, outcome=outcome, reason=reason):  # tasks that end without running
                tasks.deliver(tasks.classifier.discard(records, outcome, reason), now)
            case _:
                self._shared.carry_out(instruction, now)

    def _answered(self, number: int, future: Future[Any]) -> None:
        has_failed = future.cancelled() or future.exception() is not None
        self.inbox.put(PermitsAnswer(number, None if has_failed else future.result()))

    def _charge_tenants(self, run_times: Iterable[tuple[int, float]]) -> None:
        """Correct the worker time that fair scheduling has charged to tenants, given `(key, seconds)` of ended runs.

        A task is charged its handler's mean run time when it starts, so only the difference is charged here.
        """
        if not self._has_tenants:  # no task with a tenant has started here yet
            return
        capacity = self._context.executor.capacity()
        for key, run_s in run_times:
            if (origin := self.tasks.origin(key)) is not None:
                self.feed.dispatcher.correct(
                    origin.queue, run_s - capacity.mean_s(origin.queue.handler, origin.queue.kind)
                )

    def _report_settled(self, now: float) -> None:
        """Tell the feed which records were completed or given back, and which tasks now wait for a permit."""
        if self._permits:
            self.feed.await_permits(self.tasks.awaiting_permits())
        settled = self.tasks.settled
        for each in settled:
            report = self.feed.complete if isinstance(each, Complete) else self.feed.give_back
            self.execute(report(each.origin, each.offsets), now)
        settled.clear()


def _may_have_started(outcome: Outcome) -> bool:
    """Return whether the outcome is that of a run, not of a check, and the handler may have been called."""
    return outcome.checked is None and outcome.status not in NEVER_STARTED
