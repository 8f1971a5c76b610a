"""The *flow thread*, the one thread that decides which tasks start on this node and follows them until they end.

Other threads send it work through one inbox:

- The scanner sends the records that it reads from this node's partitions of the task topic.
- The delayer offers delayed tasks that have become due.
- The executor, which runs tasks in worker processes, reports their outcomes.
- Other nodes send messages, because a node lends its queued tasks to nodes with free workers.

Each pass through the loop, called a *turn*, handles the inbox and then starts as many tasks as there is capacity for.
Two objects do the work, and this module passes tasks between them. `TaskQueues` knows the queued records, and decides
which to start or lend. It does no I/O, but returns instructions, which `_execute` carries out. `TasksInFlight` follows
each task that starts here until its record is *settled*: either completed, or given back to its queue.

Each worker that is connected to the node has a flow thread too (`workers/`).
"""

from __future__ import annotations

import logging
import secrets
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, Protocol, assert_never

from pyroaring import BitMap64

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.dependencies.losses import LossSearch, Watched
from quorate.cluster.node.dispatch.instructions import (
    Copy,
    Deliver,
    Discard,
    Effect,
    Hurry,
    Instruction,
    Permit,
    Propose,
    RequestPermits,
    Revoke,
    Send,
    TierResult,
    Vanished,
    Watch,
    Withdraw,
)
from quorate.cluster.node.dispatch.loans.loan_messages import encode_message
from quorate.cluster.node.dispatch.task_queues import TaskQueues
from quorate.cluster.node.flow.inbox import (
    Acknowledgments,
    CostCorrections,
    DoneKeys,
    FlowInbox,
    Item,
    PeerMessage,
    PermitsAnswer,
    Running,
    Signal,
)
from quorate.cluster.node.flow.node_state import WAITING_STATES, FlowContext
from quorate.cluster.node.flow.tasks_in_flight import TasksInFlight
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.instructions import Complete
from quorate.cluster.values.log.log_events import Progress, Reread
from quorate.cluster.values.log.queues import INDEX_BYTES_MAX, IndexSummary, QueueId
from quorate.cluster.values.log.reasons import Reason
from quorate.cluster.values.log.records import PartitionId, RawRecords, RecordOrigin
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeySet
from quorate.executor import ExecutorError, Outcome, Status

TICK_S = 0.05  # the longest sleep between turns while tasks are waiting, or in flight and not gathered
IDLE_TICK_S = 0.25  # the longest sleep otherwise
QUIET_TICK_S = 2.0  # the longest sleep once the node has had no task and no input for this long
DRAIN_POLL_S = 0.02
STOP_S = 5.0
WAITERS_EXPECTED_S = 30.0  # how long `has_waiters` stays true after `note_waiter`
IN_FLIGHT_BYTES_MAX = 256 << 20  # no task starts while the records in flight take more memory than this
# The counters of `TaskQueues`, listed here so that they are reported even while they are 0. "Parked" refers to a
# task that has waited a long time, or that is outside its queue while it runs elsewhere or awaits an operator.
COUNTERS = (
    *("delivered", "borrowed", "passed_on", "copied_forward", "moved", "parked", "parked_waiting"),
    *("parked_freed", "parked_renamed", "parked_cancelled", "parked_again", "parked_swept"),
)

NEVER_STARTED = (Status.RETURNED, Status.EXPIRED, Status.UNKNOWN_HANDLER)

_log = logging.getLogger(__name__)


class DueSource(Protocol):
    """The delayer, to which the flow thread reports each offered task as completed or given back."""

    def complete(self, origin: RecordOrigin, offsets: Sequence[int]) -> None: ...

    def give_back(self, origin: RecordOrigin, offsets: Sequence[int], was_dispatched: bool) -> None: ...


class LeaderContact(Protocol):
    """Reports whether this node has lost contact with the Raft leader, so that its ledger may be outdated."""

    @property
    def is_cut_off(self) -> bool: ...


class FlowThread:
    """The `flow` thread. Any thread may use the public attributes and methods.

    Attributes:
        is_drained: Set from outside while an operator has drained this node. No more tasks then start here, but queued
            tasks are still lent to other nodes.
        waiting: How many tasks this node could start if it had the capacity, by handler and kind. This decides the size
            of its worker pools, and its share of each cluster-wide limit.
    """

    def __init__(
        self,
        context: FlowContext,
        scanner: LogScanner,
        producer: TaskProducer,
        inbox: FlowInbox,
        history: HistoryBuffer,
        *,
        first_number: int | None = None,
    ) -> None:
        """`first_number` is that of the first request for a loan or a reread. By default, it is a random one."""
        self._context = context
        self._scanner = scanner
        self._inbox = inbox
        self._tasks = tasks = TasksInFlight(context, producer, inbox, history)
        cache_bytes = context.settings.cache_mb << 20
        first_loan = first_number or secrets.randbits(60)
        self._queues = TaskQueues(context.ledger, tasks.state, cache_bytes=cache_bytes, first_loan=first_loan)
        self._queues.counters.update(dict.fromkeys(COUNTERS, 0))
        # Writes the records of `Copy` instructions to the task topic, and retries until Kafka has them.
        self._copies: ReliableStore[Copy] = ReliableStore(producer, inbox.wake, self._queues.needs_copy)
        # These methods of `TasksInFlight` are exposed here for other threads.
        self.retried: Callable[[], Mapping[str, int]] = tasks.retried  # by handler
        self.died: Callable[[], Counter[str]] = tasks.died  # the dead-lettered tasks by handler
        self.keys_in_flight = tasks.keys
        self.is_running = tasks.is_task_running
        self.envelope = tasks.envelope  # returns the decoded record of a task in flight
        self.origin = tasks.origin  # returns the queue and partition of a task in flight
        self.lose_ledger = tasks.life.lose_ledger
        self.is_drained = False
        self.waiting: Mapping[tuple[str, str], int] = {}
        self._permits = tasks.state.permits
        inbox.can_wait = tasks.can_wait
        self._turn_lock = threading.Lock()
        self._has_tenants = self._is_connected = False
        self._next_publish_at = self._waiters_expected_until = self._active_at = 0.0  # monotonic times
        self._thread = WatchedThread("flow", self._run, context.failed, inbox.wake, STOP_S)
        self.stop = self._thread.stop

    def start(self, delayer: DueSource | None, connection: LeaderContact) -> None:
        """Start the thread. Without a `delayer`, nothing may call `offer_due`."""
        self._delayer, self._connection = delayer, connection
        self._thread.start()

    @property
    def counters(self) -> dict[str, int]:
        return {**self._queues.counters, **self._tasks.counters}

    @property
    def summary(self) -> IndexSummary:
        """The counts and memory use of the unfinished tasks in this node's partitions."""
        return self._queues.summary

    @property
    def has_waiters(self) -> bool:
        """Whether `note_waiter` was called recently."""
        return time.monotonic() < self._waiters_expected_until

    def note_waiter(self, keys: Sequence[int]) -> None:
        """Note that a caller waits for these tasks. They are not gathered, and for a while no mark is delayed."""
        now = time.monotonic()
        self._waiters_expected_until = now + WAITERS_EXPECTED_S
        if self._tasks.gathering.note_wait(keys, now) or self._inbox.has_unhurried:
            self._inbox.wake()

    def follow_losses(self, search: LossSearch) -> None:
        """End the wait of the dependents whose dependencies `search` finds to be lost."""
        self._tasks.state.lost = lambda: search.lost

    def watched(self, without: KeySet) -> Watched:
        """See `Dependents.watched`. The call blocks until the current turn has ended."""
        with self._turn_lock:
            return self._queues.watched(without)

    def ledger_changed(self) -> None:
        """Take a turn if a task has finished that a successor or a dependent waits for."""
        if self._queues.has_news():
            self._inbox.wake()

    def permits_changed(self) -> None:
        if self._queues.waits_for_limits:
            self._inbox.wake()

    def offer_due(self, records: RawRecords) -> None:
        """Run these due tasks if there is capacity. The delayer is later told to complete or give back each one."""
        self._inbox.put(records)

    def revoked(self, origin: RecordOrigin) -> None:
        """Withdraw the tasks that `offer_due` offered from `origin`: start no more, and claim the running ones."""
        self._inbox.put(origin)

    def open_offsets(self, handler: str, tenant: str) -> dict[PartitionId, BitMap64]:
        """Return the offsets of the unfinished tasks of a handler and tenant, by partition.

        The call blocks until the current turn has ended.
        """
        with self._turn_lock:
            return self._queues.open_offsets(handler, tenant)

    def reasons(self, queue: QueueId, key: int) -> list[Reason]:
        """Return why this node does not start a task of this queue. The call blocks until the current turn has ended."""
        with self._turn_lock:
            if (state := self._tasks.life.state(key)) in WAITING_STATES:
                return [WAITING_STATES[state]]
            return self._queues.reasons(queue, wall_clock_ms())

    def stop_running(self) -> None:
        """Offer nothing more to the executor. Call this before the executor stops."""
        self._tasks.is_stopping = True
        self._inbox.put(Signal.STOP)

    def drain(self, timeout_s: float) -> bool:
        """Wait until every task that has run is marked and completed. Return False at the deadline."""
        deadline = time.monotonic() + timeout_s
        while len(self._tasks) and self._thread.is_alive() and time.monotonic() < deadline:
            time.sleep(DRAIN_POLL_S)
        return not len(self._tasks)

    def _run(self) -> None:
        while not self._thread.stopping.is_set():
            items = self._inbox.take(self._wait_s(time.monotonic()))
            with self._turn_lock, self._context.ledger.batched():
                self._turn(items, time.monotonic(), wall_clock_ms())

    def _wait_s(self, now: float) -> float:
        """Return how long to wait for an item: one tick, unless the queues or the tasks need a turn sooner."""
        is_busy = len(self._tasks) > len(self._tasks.gathering.outcomes) or self.waiting
        return self._tasks.wait_s(now, self._queues.wait_s(now, self._tick_s(now, bool(is_busy)), self._may_start()))

    def _tick_s(self, now: float, is_busy: bool) -> float:
        if is_busy:
            return TICK_S
        return IDLE_TICK_S if now < self._active_at + QUIET_TICK_S else QUIET_TICK_S

    def _turn(self, items: Sequence[Item], now: float, wall_ms: int) -> None:
        """Handle the inbox items, start tasks if there is capacity, and advance the tasks in flight and the queues."""
        tasks, queues = self._tasks, self._queues
        self._is_connected = tasks.state.is_connected = not self._connection.is_cut_off
        tasks.state.is_drained = self.is_drained or tasks.is_stopping
        tasks.needs_slots = True  # a task that ends from now on may have been counted as running
        self._permits.account.tick(now, wall_ms)
        tasks.apply_cancellations(now)
        tasks.gathering.apply_waits(now)
        for item in items:
            self._handle_item(item, now, wall_ms)
        for copy, positions in self._copies.stored(now):
            queues.copied(copy, positions)
        self._copies.send_again(now)
        if finishing := tasks.receive(now):
            queues.requeue_successors(finishing, now)
        self._report_settled(now)
        if self._may_start() and queues.has_candidates():
            free_bytes = IN_FLIGHT_BYTES_MAX - tasks.life.in_flight_bytes.total()
            self._execute(queues.dispatch(tasks.capacity(), free_bytes, now, wall_ms), now)
        # Marks may be delayed to batch them, unless a caller on any node or a partition handover is waiting for them.
        has_waiters = now < self._waiters_expected_until or self._context.directory().has_waiters
        tasks.turn(now, has_mark_waiters=has_waiters or queues.is_handing_over, has_backlog=bool(self.waiting))
        self._report_settled(now)  # dispatching and `tasks.turn` may have settled more records
        self._execute(queues.turn(now, wall_ms, is_connected=self._is_connected), now)
        if self._permits and self._permits.is_look_due(now):
            with suppress(ExecutorError):  # the units stay held until the next look, or until the runs end
                self._context.executor.report_running(lambda running: self._inbox.put(Running(running)))
        if (awaited := tasks.gathering.announcement(now, self._context.ledger.executed)) is not None:
            self._execute([Send(peer, encode_message(awaited)) for peer in tasks.state.peers()], now)
        tasks.needs_slots = queues.has_candidates()
        if items or len(tasks) or queues.summary.counts or self._permits.account or not self._is_connected:
            self._active_at = now
        self._publish(now)

    def _may_start(self) -> bool:
        return self._is_connected and not self._tasks.is_stopping and not self.is_drained

    def _handle_item(self, item: Item, now: float, wall_ms: int) -> None:
        """Pass one inbox item to the queues or to the tasks in flight."""
        tasks, queues = self._tasks, self._queues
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
                self._execute(queues.permits_answered(number, granted, now), now)
            case Signal():  # any other signal only wakes the thread
                if item is Signal.STOP:
                    tasks.stopping(now)
            case PeerMessage(peer=peer, data=data):
                self._execute(queues.receive(peer, data, now, wall_ms, may_lend=self._is_connected), now)
            case RawRecords():  # from `offer_due`
                self._execute(queues.offer_due(item, tasks.capacity() if self._may_start() else None), now)
            case RecordOrigin():  # from `revoked`
                tasks.revoke(item.assignment_id, now)
            case _:  # from the scanner
                self._execute(queues.handle_log_event(item, now, wall_ms, is_connected=self._is_connected), now)

    def _charge_tenants(self, run_times: Iterable[tuple[int, float]]) -> None:
        """Correct the worker time that fair scheduling has charged to tenants, given `(key, seconds)` of ended runs.

        A task is charged its handler's mean run time when it starts, so only the difference is charged here.
        """
        if not self._has_tenants:  # no task with a tenant has started here yet
            return
        capacity = self._context.executor.capacity()
        for key, run_s in run_times:
            if (origin := self._tasks.origin(key)) is not None:
                self._queues.ran(origin.queue, run_s - capacity.mean_s(origin.queue.handler, origin.queue.kind))

    def _report_settled(self, now: float) -> None:
        """Tell the queues which records were completed or given back, and which tasks now wait for a permit."""
        if self._permits:
            self._queues.await_permits(self._tasks.awaiting_permits())
        settled = self._tasks.settled
        for each in settled:
            report = self._queues.complete if isinstance(each, Complete) else self._queues.give_back
            self._execute(report(each.origin, each.offsets), now)
        settled.clear()

    def _execute(self, instructions: Sequence[Instruction], now: float) -> None:
        """Carry out the instructions of `TaskQueues`, in order."""
        deliveries: list[Deliver] = []
        for instruction in instructions:
            if isinstance(instruction, Deliver):
                deliveries.append(instruction)
            else:
                self._deliver(deliveries, now)
                self._carry_out(instruction, now)
        self._deliver(deliveries, now)

    def _deliver(self, deliveries: list[Deliver], now: float) -> None:
        """Start these tasks on this node, and clear the list. The classifier decides which of them need a claim."""
        if deliveries:
            self._queues.counters["delivered"] += sum(len(records.offsets) for records, _ in deliveries)
            self._has_tenants = self._has_tenants or any(records.origin.queue.tenant for records, _ in deliveries)
            if any(records.origin.queue.dependent for records, _ in deliveries):  # the next link may wait for the mark
                self._waiters_expected_until = now + WAITERS_EXPECTED_S
            self._tasks.deliver(self._tasks.classifier.events_of(deliveries), now)
            deliveries.clear()

    def _carry_out(self, instruction: Effect, now: float) -> None:
        tasks = self._tasks
        match instruction:
            case Send(peer=peer, data=data):
                self._context.links.send(peer, data)
            case Propose(command=command):  # a command for the ledger, whose result is not needed
                self._context.ledger.command_future(command)
            case RequestPermits(number=number, command=command):
                self._context.ledger.command_future(command).add_done_callback(partial(self._answered, number))
            case Hurry(keys=keys, handlers=handlers):
                tasks.gathering.awaited(keys, now, handlers)
            case Watch(keys=keys):
                tasks.gathering.note_dependencies(keys, now)
            case Permit(keys=keys):
                tasks.permit(keys, now)
            case Withdraw(keys=keys, has_expired=has_expired):
                tasks.withdraw(keys, Status.EXPIRED if has_expired else Status.RETURNED, now)
            case Progress():  # how far a partition is finished, to be stored in Kafka
                self._scanner.save(instruction)
            case Reread():  # read records from Kafka again
                self._scanner.reread(instruction)
            case TierResult(origin=origin, offsets=offsets, is_finished=is_finished):  # answers `offer_due`
                assert self._delayer is not None
                if is_finished:
                    self._delayer.complete(origin, offsets)
                else:
                    self._delayer.give_back(origin, offsets, instruction.was_dispatched)
            case Discard(records=records, outcome=outcome, reason=reason):  # tasks that end without running
                tasks.deliver(tasks.classifier.discard(records, outcome, reason), now)
            case Copy(origin=origin, keys=keys, values=values):
                # Rewrite queued records at the end of the topic, for example so that Kafka can delete old ones.
                copies = list(zip(keys, values, strict=True))
                self._copies.store(instruction, origin.topic, copies, partition=origin.partition)
            case Revoke(assignment_id=assignment_id):  # a partition or a batch of lent tasks is leaving this node
                tasks.revoke(assignment_id, now)
            case Vanished(origin=origin, tasks=count):
                _log.warning(
                    "queued_tasks_deleted topic=%s partition=%d tasks=%d: Kafka no longer has these unfinished records",
                    *(origin.topic, origin.partition, count),
                )
            case _:
                assert_never(instruction)

    def _answered(self, number: int, future: Future[Any]) -> None:
        has_failed = future.cancelled() or future.exception() is not None
        self._inbox.put(PermitsAnswer(number, None if has_failed else future.result()))

    def _publish(self, now: float) -> None:
        """Update the attributes that other threads read."""
        if now >= self._next_publish_at:
            self._next_publish_at = now + TICK_S
            waiting = self._tasks.waiting()
            if self._may_start():
                waiting += self._queues.waiting()
            paused = self._tasks.state.rules.paused
            handlers = self._context.executor.handlers
            self.waiting = {
                (handler, kind): count
                for (handler, kind), count in waiting.items()
                if handler in handlers and handler not in paused
            }
            self._context.executor.expect(self.waiting)  # lets the worker pools grow to meet the demand
            # Bound the memory for queued records: submits are refused above `INDEX_BYTES_MAX`, and this flag pauses
            # the scanner at twice that size.
            self._inbox.is_index_full = self.summary.index_bytes > 2 * INDEX_BYTES_MAX


def _may_have_started(outcome: Outcome) -> bool:
    """Return whether the outcome is that of a run, not of a check, and the handler may have been called."""
    return outcome.checked is None and outcome.status not in NEVER_STARTED
