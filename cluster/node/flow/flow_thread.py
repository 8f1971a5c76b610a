"""The *flow thread*, the one thread that decides which tasks start on a node or its workers, and follows them.

Other threads send it work through one inbox:

- The scanner sends the records that it reads from this node's partitions of the task topic, and the
  producers those that the node writes to them itself.
- The delayer offers delayed tasks that have become due.
- The node's executor and its workers report the outcomes of their tasks.
- Other nodes send messages, because a node lends the queued tasks that it has no room for.

Each pass through the loop, called a *turn*, handles the inbox and then starts as many tasks as there is capacity for.
`TaskQueues` knows the queued records, and an `ExecutorFlow` runs them in one executor. The node's own executor chooses
first, and then the workers, the least busy first. A worker without input, timers or new tasks takes no part in a turn.
"""

from __future__ import annotations

import logging
import math
import secrets
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from pyroaring import BitMap64

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.dependencies.losses import LossSearch, Watched
from quorate.cluster.node.dispatch.instructions import (
    Copy,
    Effect,
    Hurry,
    Propose,
    Revoke,
    Send,
    TierResult,
    ToWorker,
    Vanished,
    Watch,
)
from quorate.cluster.node.dispatch.loans.loan_messages import encode_message
from quorate.cluster.node.dispatch.task_queues import TaskQueues
from quorate.cluster.node.flow.executor_flow import (
    DRAIN_POLL_S,
    IDLE_TICK_S,
    QUIET_TICK_S,
    TICK_S,
    WAITERS_EXPECTED_S,
    ExecutorFlow,
    LeaderContact,
    SharedParts,
)
from quorate.cluster.node.flow.gathering import Waits
from quorate.cluster.node.flow.inbox import FlowInbox, Item, PeerMessage
from quorate.cluster.node.flow.node_state import AllInFlight, FlowContext
from quorate.cluster.node.flow.tasks_in_flight import TasksInFlight
from quorate.cluster.node.flow.worker_flow import WorkerFlow
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.values.log.log_events import (
    Closed,
    Fetched,
    Leaving,
    Opened,
    Progress,
    Reopen,
    Reread,
    Scanned,
    ScanNow,
    Written,
)
from quorate.cluster.values.log.queues import INDEX_BYTES_MAX, IndexSummary
from quorate.cluster.values.log.records import PartitionId, RawRecords, RecordOrigin
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeySet

STOP_S = 5.0
# The counters of `TaskQueues`, listed here so that they are reported even while they are 0. "Parked" refers to a
# task that has waited a long time, or that is outside its queue while it runs elsewhere or awaits an operator.
COUNTERS = (
    *("indexed_early", "delivered", "borrowed", "passed_on", "copied_forward", "moved", "parked", "parked_waiting"),
    *("parked_freed", "parked_renamed", "parked_cancelled", "parked_again", "parked_swept"),
)

_log = logging.getLogger(__name__)


class DueSource(Protocol):
    """The delayer, to which the flow thread reports each offered task as completed or given back."""

    def complete(self, origin: RecordOrigin, offsets: Sequence[int]) -> None: ...

    def give_back(self, origin: RecordOrigin, offsets: Sequence[int], was_dispatched: bool) -> None: ...


class FlowThread:
    """The `flow` thread. Any thread may use the public attributes and methods.

    Attributes:
        own: The flow of the node's own executor.
        in_flight: The tasks in flight on the node and on its workers.
        shared: What the flow of a worker needs.
    """

    def __init__(
        self,
        context: FlowContext,
        scanner: LogScanner,
        producer: TaskProducer,
        inbox: FlowInbox,
        history: HistoryBuffer,
    ) -> None:
        self._context = context
        self._scanner = scanner
        self._inbox = inbox
        self._workers: Sequence[WorkerFlow] = ()  # replaced as a whole
        self._arriving: deque[WorkerFlow] = deque()
        self._active: list[WorkerFlow] = []  # those that take part in the current turn
        self.in_flight = AllInFlight()
        self._waits = Waits(self.in_flight.record, self._is_gathered)
        tasks = TasksInFlight(context, producer, inbox, history, self.in_flight, self._waits)
        cache_bytes = context.settings.cache_mb << 20
        self._queues = TaskQueues(context.ledger, tasks.state, cache_bytes=cache_bytes, first_loan=secrets.randbits(60))
        self._queues.counters.update(dict.fromkeys(COUNTERS, 0))
        self.shared = SharedParts(self._queues, self._waits, self._carry_out, threading.Lock())
        self.own = ExecutorFlow(context, self.shared, tasks, self._queues.own, inbox)
        self._set_workers(())
        # Writes the records of `Copy` instructions to the task topic, and retries until Kafka has them.
        self._copies: ReliableStore[Copy] = ReliableStore(producer, inbox.wake, self._queues.needs_copy)
        self._active_at = 0.0
        self._wall_ms = 0  # of the current turn
        self._thread = WatchedThread("flow", self._run, context.failed, inbox.wake, STOP_S)
        self.stop = self._thread.stop

    def start(self, delayer: DueSource, contact: LeaderContact) -> None:
        self._delayer, self.own.contact = delayer, contact
        self._thread.start()

    def add(self, worker: WorkerFlow) -> None:
        """Run tasks on a worker, until `WorkerFlow.end` is called."""
        self._arriving.append(worker)
        self._inbox.wake()

    @property
    def counters(self) -> dict[str, int]:
        """The counters of the queues, and of the node's own executor."""
        return {**self._queues.counters, **self.own.tasks.counters}

    @property
    def summary(self) -> IndexSummary:
        """The counts and memory use of the unfinished tasks in this node's partitions."""
        return self._queues.summary

    @property
    def has_waiters(self) -> bool:
        """Whether `note_waiter` was called recently."""
        return time.monotonic() < self._waits.expected_until_s

    def note_waiter(self, keys: Sequence[int]) -> None:
        """Note that a caller waits for these tasks. They are not gathered, and for a while no mark is delayed."""
        now = time.monotonic()
        self._waits.expected_until_s = now + WAITERS_EXPECTED_S
        if self._waits.note_wait(keys, now) or any(flow.inbox.has_unhurried for flow in (self.own, *self._workers)):
            self._inbox.wake()

    def follow_losses(self, search: LossSearch) -> None:
        """End the wait of the dependents whose dependencies `search` finds to be lost."""
        self.own.tasks.state.lost = lambda: search.lost

    def watched(self, without: KeySet) -> Watched:
        """See `Dependents.watched`. The call blocks until the current turn has ended."""
        with self.shared.turn_lock:
            return self._queues.watched(without)

    def ledger_changed(self) -> None:
        """Take a turn if a task has finished that a successor or a dependent waits for."""
        if self._queues.has_news():
            self._inbox.wake()

    def receive(self, peer: str, data: bytes) -> None:
        """Take a message from another node."""
        self._inbox.put(PeerMessage(peer, data))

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
        with self.shared.turn_lock:
            return self._queues.open_offsets(handler, tenant)

    def drain(self, timeout_s: float, is_patient: Callable[[], bool]) -> list[int]:
        """Wait until no task is in flight in the node's executor, and return the keys of the unrecorded outcomes.

        After `timeout_s`, only those are waited for, and only while `is_patient`.
        """
        deadline, tasks = time.monotonic() + timeout_s, self.own.tasks
        while len(tasks) and self._thread.is_alive():
            if time.monotonic() >= deadline and not (tasks.life.unrecorded() and is_patient()):
                break
            time.sleep(DRAIN_POLL_S)
        return tasks.life.unrecorded()

    def _run(self) -> None:
        while not self._thread.stopping.is_set():
            items = self._inbox.take(self._wait_s(time.monotonic()))
            with self.shared.turn_lock, self._context.ledger.batched():
                self._turn(items, time.monotonic(), wall_clock_ms())

    def _wait_s(self, now: float) -> float:
        """Return how long to wait for an item: one tick, unless the queues or an executor need a turn sooner."""
        own, is_quiet = self.own, now >= self._active_at + QUIET_TICK_S
        tick_s = TICK_S if own.is_busy else QUIET_TICK_S if is_quiet else IDLE_TICK_S
        due_s = now if self._waits.is_hurried else min([math.inf, *(worker.due_s for worker in self._workers)])
        return own.tasks.wait_s(now, self._queues.wait_s(now, min(tick_s, max(0.0, due_s - now)), own.may_start))

    def _turn(self, items: Sequence[Item], now: float, wall_ms: int) -> None:
        """Handle the input, start tasks where there is capacity, and advance the tasks in flight and the queues."""
        own, queues, self._wall_ms = self.own, self._queues, wall_ms
        own.begin(now, wall_ms)
        self._follow_workers(now)
        self._waits.apply_waits(now)
        for item in items:
            self._handle(item, now, wall_ms)
        for copy, positions in self._copies.stored(now):
            queues.copied(copy, positions)
        self._copies.send_again(now)
        own.receive(now)
        self._include_workers(now)
        queues.collect_woken()
        self.in_flight.unwritten_bytes = sum(flow.tasks.unwritten_bytes for flow in (own, *self._workers))
        own.dispatch(now, wall_ms)
        if self._workers:
            self._dispatch_to_workers(now, wall_ms)
        # Marks may be delayed to batch them, unless a caller on any node or a partition handover is waiting for them.
        has_waiters = now < self._waits.expected_until_s or self._context.directory().has_waiters
        for worker in self._active:  # first, because a task may be waiting
            worker.finish_turn(now, wall_ms, has_mark_waiters=has_waiters or queues.is_handing_over)
        self._active = []
        own.send(now, has_mark_waiters=has_waiters or queues.is_handing_over)
        own.execute(queues.turn(now, wall_ms, is_connected=own.tasks.state.is_connected), now)
        if (awaited := self._waits.announcement(now, self._context.ledger.executed)) is not None:
            own.execute([Send(peer, encode_message(awaited)) for peer in own.tasks.state.peers()], now)
        state = own.tasks.state
        if items or len(own.tasks) or queues.summary.counts or state.permits.account or not state.is_connected:
            self._active_at = now
        own.publish(now)
        # Bound the memory for queued records: submits are refused above `INDEX_BYTES_MAX`, and this flag pauses the
        # scanner at twice that size.
        self._inbox.is_index_full = queues.summary.index_bytes > 2 * INDEX_BYTES_MAX

    def _dispatch_to_workers(self, now: float, wall_ms: int) -> None:
        """Fill the slots of the active workers, and try the queues with new tasks on others until none is left."""
        news = self._queues.news_for_workers(now, wall_ms)
        for worker in sorted(self._workers if news else self._active, key=WorkerFlow.load):
            takes_tasks = bool(news) and worker.is_taking
            if takes_tasks and worker.feed.consider(news):
                self._include(worker, now)
            if worker.is_active:
                worker.dispatch(now, wall_ms)
            if takes_tasks:
                news = worker.feed.left_for_others(news)

    def _follow_workers(self, now: float) -> None:
        """Add the workers that have connected, and remove those that have ended."""
        while self._arriving:
            self._set_workers([*self._workers, worker := self._arriving.popleft()])
            self._queues.add(worker.feed)
            self._include(worker, now)  # it adopts its tasks before any other executor could take them
        for worker in [worker for worker in self._workers if worker.has_ended]:
            self._set_workers([each for each in self._workers if each is not worker])
            self._queues.remove(worker.feed, now if worker.may_be_running else -math.inf)

    def _set_workers(self, workers: Sequence[WorkerFlow]) -> None:
        self._workers = workers
        self.in_flight.lives = [flow.tasks.life for flow in (self.own, *workers)]

    def _include_workers(self, now: float) -> None:
        """Include the workers that have input or a timer. All gathered successes are passed on in the same turn."""
        flows, is_hurried, self._waits.is_hurried = (self.own, *self._workers), self._waits.is_hurried, False
        releases = is_hurried or any(now >= flow.tasks.gathering.due_s for flow in flows)
        expects_waits = now < self._waits.expected_until_s
        for worker in self._workers:
            has_successes = worker.inbox.has_unhurried and (releases or expects_waits)
            if worker.inbox.has_input or now >= worker.due_s or has_successes:
                self._include(worker, now)
        for flow in flows if releases else ():
            if flow.tasks.gathering.outcomes:
                flow.tasks.gathering.due_s = now
                if isinstance(flow, WorkerFlow):
                    self._include(flow, now)

    def _include(self, worker: WorkerFlow, now: float) -> None:
        if not worker.is_active:
            self._active.append(worker)
            worker.begin_turn(now, self._wall_ms)

    def _is_gathered(self, key: int) -> bool:
        return any(key in flow.tasks.gathering.outcomes for flow in (self.own, *self._workers))

    def _handle(self, item: Item, now: float, wall_ms: int) -> None:
        own, queues, is_connected = self.own, self._queues, self.own.tasks.state.is_connected
        match item:
            case Written() | Scanned() | Fetched() | Opened() | Leaving() | Closed():
                own.execute(queues.handle_log_event(item, now, wall_ms, is_connected=is_connected), now)
            case PeerMessage(peer=peer, data=data):
                own.execute(queues.receive(peer, data, now, wall_ms, may_lend=is_connected), now)
            case RawRecords():  # from `offer_due`
                own.execute(queues.offer_due(item, own.tasks.capacity() if own.may_start else None), now)
            case RecordOrigin():  # from `revoked`
                own.tasks.revoke(item.assignment_id, now)
            case _:
                own.handle(item, now, wall_ms)

    def _carry_out(self, instruction: Effect, now: float) -> None:
        """Carry out an instruction that does not concern one executor."""
        match instruction:
            case Send(peer=peer, data=data):
                self._context.links.send(peer, data)
            case ToWorker(feed=feed, instructions=instructions):
                worker = next(each for each in self._workers if each.feed is feed)
                worker.execute(instructions, now)
                self._include(worker, now)
            case Propose(command=command):  # a command for the ledger, whose result is not needed
                self._context.ledger.command_future(command)
            case Hurry(keys=keys, handlers=handlers):
                self._waits.awaited(keys, now, handlers)
            case Watch(keys=keys):
                self._waits.note_dependencies(keys, now)
            case Progress():  # how far a partition is finished, to be stored in Kafka
                self._scanner.save(instruction)
            case ScanNow():
                self._scanner.scan_now()
            case Reopen(partition=partition):
                self._scanner.reopen(partition)
            case Reread():  # read records from Kafka again
                self._scanner.reread(instruction)
            case TierResult(origin=origin, offsets=offsets, is_finished=is_finished):  # answers `offer_due`
                if is_finished:
                    self._delayer.complete(origin, offsets)
                else:
                    self._delayer.give_back(origin, offsets, instruction.was_dispatched)
            case Copy(origin=origin, keys=keys, values=values):
                # Rewrite queued records at the end of the topic, for example so that Kafka can delete old ones.
                copies = list(zip(keys, values, strict=True))
                self._copies.store(instruction, origin.topic, copies, partition=origin.partition)
            case Revoke(assignment_id=assignment_id):  # a partition or a batch of lent tasks is leaving this node
                self.own.tasks.revoke(assignment_id, now)
                for worker in self._workers:
                    worker.revoke(assignment_id, now)
            case Vanished(origin=origin, tasks=count):
                _log.warning(
                    "queued_tasks_deleted topic=%s partition=%d tasks=%d: Kafka no longer has these unfinished records",
                    *(origin.topic, origin.partition, count),
                )
            case _:
                raise AssertionError(f"no executor has carried out {instruction!r}")
