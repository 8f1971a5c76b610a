"""The thread that reads this node's partitions of the delay tiers, and releases tasks when they are due.

A delay tier is a Kafka topic in which every record waits equally long. `engine/delay/delay_flow.py` decides what
happens next: a record moves to a shorter tier or to the task topic, or a short task is offered directly to this node's
flow thread. The thread sleeps in the consumer's `poll` until a record arrives or the next task is due by this node's
wall clock. The clock is read on every iteration, so a clock step is noticed and logged.

While a partition is handed over, none of its tasks is released. Running tasks are claimed and their records move to the
task topic, the offsets are committed, and the next owner reads the rest again.

The flow thread is the one thread that owns a node's queues and its tasks in flight. Ownership comes as *grants*: a
grant for number N covers partition N of every tier, and its epoch changes with the owner. A *claim* is an entry in the
replicated ledger that gives one node the right to run a task, and a *mark* records there that the task was executed. An
*origin* (`RecordOrigin`) identifies a batch of offered tasks.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Protocol

from confluent_kafka import Message

from quorate.cluster.engine.delay.clock_watch import ClockWatch
from quorate.cluster.engine.delay.delay_flow import DelayFlow, Routes
from quorate.cluster.engine.delay.delay_instructions import (
    Instruction,
    Move,
    MovingRecord,
    Pause,
    Resume,
    RunHere,
    TierPartition,
    TierRecord,
)
from quorate.cluster.engine.delay.due_runs import DueRuns
from quorate.cluster.engine.life.retry_record import to_be_claimed
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.truncation import TruncationDetector
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.kafka.writing.producer import TaskProducer, record_position
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.delays.delay_lookup import is_confirmed
from quorate.cluster.node.delays.tier_consumer import TierConsumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.dead_record import encode_dead
from quorate.cluster.values.formats.delayed_record import Delayed
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import queue_of
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import PartitionId, RawRecords, RecordOrigin
from quorate.cluster.values.log.topics import DUE, dead_topic, delay_topic, delay_topics, tasks_topic
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService

POLL_S = 0.05  # other threads cannot interrupt a poll, so their messages wait this long
FAST_POLL_S = 0.005  # the same during a handover, and just after an offer that may be given back
BATCH_S = 0.002  # between two firings, so that many due tasks are handled in batches
COMMIT_EVERY_S = 0.2
COMMIT_TIMEOUT_S = 1.0  # in a handover; without the commit, the next owner only reads some records again
DELETE_EVERY_S = 30.0
SLOW_CHECK_EVERY_S = 1.0  # how often to look for offered tasks that run too long
OFFERED_MAX = 10_000  # further due tasks go to the task topic
SHORT_LANES = ("cpu-short", "io-short")  # a long task would hold back the committed offset of its tier
ABOVE_ALL_OFFSETS = 2**63

log = logging.getLogger(__name__)


class DueTaskSink(Protocol):
    """The flow thread, which runs due tasks. Each offered offset comes back through `complete` or `give_back`."""

    def offer_due(self, records: RawRecords) -> None: ...

    def revoked(self, origin: RecordOrigin) -> None:
        """Claim the tasks from this source that are still running."""


class Delayer:
    """The `PartitionReader` of the delay tiers.

    Args:
        kafka: How to reach the brokers.
        prefix: The cluster's topic prefix.
        producer: A producer with `acks=all`.
        keys: The ledger, of which only the local replica is read.
        sink: Receives short tasks that are due.
        name: The Kafka client ID.
        lane_for: Returns the current lane of a handler and kind.
        flushes: Delays a commit until the marks below it are on disk.
        failed: Called if the thread dies.
        wall_s: The clock by which tasks are due.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        prefix: str,
        producer: TaskProducer,
        keys: KeyService,
        sink: DueTaskSink,
        *,
        name: str,
        lane_for: Callable[[str, str], str],
        flushes: FlushBarrier,
        failed: Callable[[BaseException], None],
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        self._keys, self._sink, self._lane_for, self._flushes, self._wall_s = keys, sink, lane_for, flushes, wall_s
        self._consumer, self._deleter = TierConsumer(kafka, prefix, name), RecordDeleter(kafka)
        self._tier_delays = delay_topics(prefix)
        routes = Routes(
            tasks=tasks_topic(prefix),
            queue=self._queue,
            tier=partial(delay_topic, prefix),
            room=self._capacity_for,
            dead=lambda reason, value: (dead_topic(prefix), encode_dead(reason, value)),
        )
        # The decision logic, not to be confused with the flow thread, which is `sink`.
        self._flow = DelayFlow(routes, executed=keys.executed, is_confirmed=partial(is_confirmed, keys))
        self._runs = DueRuns()  # the tasks that were offered to the sink and have not come back
        self._truncation = TruncationDetector()
        self._clock = ClockWatch(wall_s(), time.monotonic())
        self._moves: ReliableStore[Move] = ReliableStore(
            producer, lambda: None, lambda move, index: self._flow.is_wanted(move.records[index])
        )
        self._callbacks: deque[Callable[[], None]] = deque()  # filled by other threads, one per offered record at most
        # By partition number. `assign` sets the new grants, and this thread then applies them.
        self._new_grants: Mapping[int, Grant] = {}
        self._grants: Mapping[int, Grant] = {}
        self._leaving: dict[int, float] = {}  # number -> until when its handover waits for the commit
        self._released: set[tuple[int, int]] = set()  # number and epoch of each finished handover
        self._partitions: dict[PartitionId, TierPartition] = {}
        self._assignment_count = 0
        self._flushing: tuple[list[tuple[TierPartition, int]], int] | None = None  # offsets, and the awaited flush
        self._to_delete: dict[PartitionId, int] = {}
        self._next_tick = self._next_commit = self._next_delete = self._next_slow_check = self._fast_poll_until = 0.0
        self._thread = WatchedThread("delay", self._run, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    @property
    def counters(self) -> dict[str, int]:
        return {**self._flow.counters, "near": self._flow.near}

    @property
    def trouble(self) -> str:
        """Why the tiers cannot be read, or ""."""
        return self._consumer.errors.trouble

    @property
    def partition_count(self) -> int:
        return max(self._consumer.counts.values(), default=0)

    def assign(self, grants: Mapping[int, Grant]) -> None:
        """Replace all grants. Any thread may call this."""
        self._new_grants = dict(grants)

    def has_released(self, number: int, epoch: int) -> bool:
        """Return whether the handover of this grant is complete."""
        return (number, epoch) in self._released

    def complete(self, origin: RecordOrigin, offsets: Sequence[int]) -> None:
        """Report that offered tasks are marked. Any thread may call this."""
        self._callbacks.append(lambda: self._flow.ran(self._runs.end(origin, offsets)))

    def give_back(self, origin: RecordOrigin, offsets: Sequence[int], was_dispatched: bool) -> None:
        """Return offered tasks, so that they move to the task topic. Any thread may call this."""
        self._callbacks.append(partial(self._requeue, origin, offsets, was_dispatched))

    def _run(self) -> None:
        try:
            while not self._thread.stopping.is_set():
                if self._consumer.refresh_counts() or self._new_grants != self._grants:
                    self._apply_grants(self._new_grants)
                self._step()
            # The node is stopping, so hand over all partitions.
            self._apply_grants({number: grant._replace(is_leaving=True) for number, grant in self._grants.items()})
            deadline = time.monotonic() + COMMIT_TIMEOUT_S
            while self._leaving and time.monotonic() < deadline:
                self._step()
        finally:
            self._consumer.close()

    def _apply_grants(self, grants: Mapping[int, Grant]) -> None:
        """Drop the partitions that were lost, begin the requested handovers, and start reading new partitions."""
        for number, old in self._grants.items():
            if number not in grants or grants[number].epoch != old.epoch:
                self._drop(number)
                self._released.discard((number, old.epoch))
        self._grants, gained = grants, []
        for number, grant in grants.items():
            if not grant.is_leaving:
                partitions = [(topic, number) for topic, count in self._consumer.counts.items() if number < count]
                gained += [each for each in partitions if each not in self._partitions]
            elif number not in self._leaving and not self.has_released(number, grant.epoch):
                self._leaving[number] = time.monotonic() + COMMIT_TIMEOUT_S
                self._flow.leave(number)
        for topic, number in gained:
            assigned = self._new_assignment((topic, number))
            self._flow.assigned(assigned, self._tier_delays[topic], self._now_ms(), is_clean=grants[number].is_clean)
        if gained:
            self._consumer.assign(gained)

    def _new_assignment(self, partition: PartitionId) -> TierPartition:
        """Begin a new period of ownership, so that late answers about an earlier one can be told apart."""
        self._assignment_count += 1
        assigned = self._partitions[partition] = TierPartition(*partition, self._assignment_count)
        return assigned

    def _drop(self, number: int) -> None:
        """Stop reading this partition number of every tier, and revoke the tasks that were offered from it."""
        self._leaving.pop(number, None)
        if partitions := [each for each in self._partitions if each[1] == number]:
            self._consumer.unassign(partitions)
        for each in partitions:
            self._truncation.forget(each)
            self._flow.revoked(self._partitions.pop(each))
        for origin in self._runs.drop(number):
            self._sink.revoked(origin)

    def _step(self) -> None:
        """Wait for a record or the next due time, fire the due tasks, and then do the periodic work."""
        next_ms, now = self._flow.next_ms(), time.monotonic()
        wait_s = FAST_POLL_S if self._leaving or now < self._fast_poll_until else POLL_S
        if next_ms is not None:
            wait_s = min(wait_s, max(next_ms / 1000 - self._wall_s(), self._next_tick - now, 0.0))
        first = self._consumer.poll(wait_s)
        if jumped_s := self._clock.jumped_s(self._wall_s(), time.monotonic()):
            log.warning("clock_jumped by_s=%.3f: delayed tasks now follow the new system time", jumped_s)
        # Firing comes before reading, which may take long, but not before a change of ownership.
        may_fire = self._new_grants == self._grants and time.monotonic() >= self._next_tick
        if may_fire and (instructions := self._flow.tick(self._now_ms())):
            self._next_tick = time.monotonic() + BATCH_S
            self._execute(instructions)
        if first is not None:
            self._read_messages(self._consumer.records(first))
        while self._callbacks:
            self._callbacks.popleft()()
        now = time.monotonic()
        for move, indexes in self._moves.stored(now):
            self._flow.moves_acked([move.records[index] for index in indexes])
        self._moves.send_again(now)
        if self._leaving or now >= self._next_slow_check:
            self._next_slow_check = now + SLOW_CHECK_EVERY_S
            self._revoke_slow_runs(now)
            self._deleter.close_if_idle()
        if self._leaving or now >= self._next_commit:
            self._next_commit = now + COMMIT_EVERY_S
            self._commit()
        if self._leaving:
            self._release(now)
        if now >= self._next_delete:
            self._next_delete = now + DELETE_EVERY_S
            self._deleter.delete_below(self._to_delete)
            self._to_delete = {}

    def _read_messages(self, messages: Sequence[Message]) -> None:
        """Pass the records to `DelayFlow` by partition. A truncated partition starts a new assignment."""
        groups: dict[PartitionId, list[TierRecord]] = {}
        for message in messages:
            topic, number, offset = record_position(message)
            if (partition := (topic, number)) not in self._partitions:
                continue
            if self._truncation.is_truncated(partition, offset, message.leader_epoch()):
                log.warning("log_became_shorter topic=%s partition=%d offset=%d", topic, number, offset)
                former = self._partitions[partition]
                self._execute(self._flow.read(former, groups.pop(partition, []), self._now_ms()))
                self._to_delete.pop(partition, None)
                self._flow.truncated(former, self._new_assignment(partition), self._now_ms())
            record = TierRecord(offset, message.timestamp()[1], message.key(), message.value())
            groups.setdefault(partition, []).append(record)
        for partition, records in groups.items():
            self._execute(self._flow.read(self._partitions[partition], records, self._now_ms()))

    def _execute(self, instructions: Sequence[Instruction]) -> None:
        for instruction in instructions:
            match instruction:
                case Move(topic=topic, records=records):
                    self._moves.store(instruction, topic, [(moving.key, moving.value) for moving in records])
                case RunHere():
                    self._offer(instruction)
                case Pause(tier_partition=assigned):
                    # The first two fields are the topic and the partition number.
                    self._consumer.pause(assigned[:2])
                case Resume(tier_partition=assigned, offset=offset):
                    self._consumer.resume(assigned[:2], offset)

    def _offer(self, run: RunHere) -> None:
        """Offer due tasks to the sink, in one batch per partition."""
        now = time.monotonic()
        self._fast_poll_until = now + POLL_S
        by_partition: dict[TierPartition, list[MovingRecord]] = {}
        for moving in sorted(run.records):  # they fire in the order of their due times, but offsets must ascend
            by_partition.setdefault(moving.tier_partition, []).append(moving)
        for records in by_partition.values():
            origin = self._runs.begin(run.queue, records, now)
            _, offsets, keys, values = zip(*records, strict=True)
            # If a previous owner may have died while running these tasks, all of them are suspect and must be claimed.
            self._sink.offer_due(
                RawRecords(origin, keys, values, offsets, suspect_below=ABOVE_ALL_OFFSETS * run.is_taken_over)
            )

    def _requeue(self, origin: RecordOrigin, offsets: Sequence[int], must_claim: bool) -> None:
        """Move offered tasks to the task topic. With `must_claim`, they will be claimed before they run."""
        records = self._runs.end(origin, offsets)
        if must_claim:
            records = [moving._replace(value=to_be_claimed(moving.value)) for moving in records]
        self._execute(self._flow.requeue(origin.queue, records))

    def _revoke_slow_runs(self, now: float) -> None:
        """Revoke offered tasks that are slow or being handed over, and requeue each once it has been claimed."""
        for origin in self._runs.give_up(now, self._leaving):
            self._sink.revoked(origin)
        revoked = self._runs.given_up()
        keys = [decode_key(moving.key) for _, moving in revoked]
        claims = self._keys.claims(keys)  # read first, because a claim disappears when its key is executed
        for (origin, moving), claim, is_executed in zip(revoked, claims, self._keys.executed(keys), strict=True):
            if is_executed:
                self._flow.ran(self._runs.end(origin, [moving.offset]))
            elif claim is not None:
                self._requeue(origin, [moving.offset], must_claim=True)

    def _commit(self) -> None:
        """Commit the finished offsets, once the ledger has flushed the marks of their tasks to disk."""
        if self._flushing is None and (offsets := self._flow.to_commit()):
            self._flushing = offsets, self._flushes.ticket()
        if self._flushing is not None and self._flushes.is_over(self._flushing[1]):
            flushed_offsets, _ = self._flushing
            for assigned, offset in flushed_offsets:
                if self._partitions.get(partition := assigned[:2]) == assigned:
                    self._flow.committed(assigned, offset)
                    self._to_delete[partition] = offset
                    self._consumer.store(partition, offset, self._truncation.epoch_before(partition, offset))
            self._flushing = None
        self._consumer.commit()

    def _release(self, now: float) -> None:
        """Finish the handovers that have no unclaimed task left, and whose commit is confirmed or overdue."""
        running = self._runs.numbers()
        uncommitted = {assigned.partition for assigned, _ in self._flow.to_commit()} | self._consumer.unconfirmed()
        for number, deadline in list(self._leaving.items()):
            if number not in running and (
                now >= deadline or not (self._flow.is_moving(number) or number in uncommitted)
            ):
                self._drop(number)
                self._released.add((number, self._grants[number].epoch))

    def _now_ms(self) -> int:
        """Return the wall clock rounded down, so that no task fires early."""
        return int(self._wall_s() * 1000)

    def _queue(self, delayed: Delayed) -> QueueId:
        """Return the queue that a task joins when it is due."""
        envelope = decode_envelope(delayed.value)
        return queue_of(envelope, delayed.queue, self._lane_for(envelope.handler, envelope.kind))

    def _capacity_for(self, queue: QueueId, wanted: int) -> int:
        """Return how many of `wanted` tasks may be offered directly: only short ones that are to run when due."""
        is_short = queue.priority == DUE and queue.lane in SHORT_LANES
        return min(wanted, max(0, OFFERED_MAX - len(self._runs))) if is_short else 0
