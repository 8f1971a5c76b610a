"""The thread that reads this node's partitions of the delay tiers (shell around `delay_flow.py`).

It sleeps in the consumer's `poll` until a record arrives or the next task is due by this node's wall clock. The clock
is read on every turn, so a clock step is noticed and logged.

In a handover nothing more fires. Running tasks are claimed and their records move to the task topic, the offsets are
committed, and the next owner reads the rest again.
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
from quorate.cluster.values.log.records import PartitionId, RawRecords, RecordPlace
from quorate.cluster.values.log.topics import DUE, dead_topic, delay_topic, delay_topics, tasks_topic
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService

POLL_S = 0.05  # other threads cannot interrupt a poll, so their messages wait this long
HURRIED_S = 0.005  # the same during a handover, and just after an offer that may be given back
TOGETHER_S = 0.002  # between two firings, so that many due tasks are handled in batches
COMMIT_EVERY_S = 0.2
COMMITTED_WITHIN_S = 1.0  # in a handover; without the commit, the next owner only reads some records again
DELETE_EVERY_S = 30.0
LOOK_EVERY_S = 1.0  # for slow tasks
OFFERED_MAX = 10_000  # further due tasks go to the task topic
SHORT_LANES = ("cpu-short", "io-short")  # a long task would hold back the committed offset of its tier
ALL = 2**63  # above every offset

log = logging.getLogger(__name__)


class Inlet(Protocol):
    """The flow, which runs due tasks. Each offered offset comes back through `complete` or `give_back`."""

    def offer_due(self, records: RawRecords) -> None: ...

    def revoked(self, place: RecordPlace) -> None:
        """Claim the tasks of this place that are still running."""


class Delayer:
    """The `PartitionReader` of the delay tiers.

    Args:
        kafka: How to reach the brokers.
        prefix: The cluster's topic prefix.
        producer: A producer with `acks=all`.
        keys: The ledger, of which only the local replica is read.
        inlet: Receives short tasks that are due.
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
        inlet: Inlet,
        *,
        name: str,
        lane_for: Callable[[str, str], str],
        flushes: FlushBarrier,
        failed: Callable[[BaseException], None],
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        self._keys, self._inlet, self._lane_for, self._flushes, self._wall_s = keys, inlet, lane_for, flushes, wall_s
        self._consumer, self._deleter = TierConsumer(kafka, prefix, name), RecordDeleter(kafka)
        self._waits = delay_topics(prefix)
        routes = Routes(
            tasks=tasks_topic(prefix),
            queue=self._queue,
            tier=partial(delay_topic, prefix),
            room=self._room,
            dead=lambda reason, value: (dead_topic(prefix), encode_dead(reason, value)),
        )
        self._flow = DelayFlow(routes, executed=keys.executed, is_confirmed=partial(is_confirmed, keys))
        self._runs, self._logs = DueRuns(), TruncationDetector()
        self._clock = ClockWatch(wall_s(), time.monotonic())
        self._moves: ReliableStore[Move] = ReliableStore(
            producer, lambda: None, lambda move, index: self._flow.is_wanted(move.records[index])
        )
        self._returns: deque[Callable[[], None]] = deque()  # filled by other threads, one per offered record at most
        self._wanted: Mapping[int, Grant] = {}
        self._grants: Mapping[int, Grant] = {}
        self._leaving: dict[int, float] = {}  # number -> until when its handover waits for the commit
        self._released: set[tuple[int, int]] = set()
        self._spots: dict[PartitionId, TierPartition] = {}
        self._assignments = 0
        self._flushing: tuple[list[tuple[TierPartition, int]], int] | None = None  # offsets, and the awaited flush
        self._to_delete: dict[PartitionId, int] = {}
        self._next_tick = self._next_commit = self._next_delete = self._next_look = self._hurried_until = 0.0
        self._thread = WatchedThread("delay", self._run, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    @property
    def counters(self) -> dict[str, int]:
        return {**self._flow.counters, "near": self._flow.near}

    @property
    def trouble(self) -> str:
        return self._consumer.errors.trouble

    @property
    def partition_count(self) -> int:
        return max(self._consumer.counts.values(), default=0)

    def assign(self, grants: Mapping[int, Grant]) -> None:
        self._wanted = dict(grants)

    def has_released(self, number: int, epoch: int) -> bool:
        return (number, epoch) in self._released

    def complete(self, place: RecordPlace, offsets: Sequence[int]) -> None:
        """Report that offered tasks are marked. Any thread may call this."""
        self._returns.append(lambda: self._flow.ran(self._runs.end(place, offsets)))

    def give_back(self, place: RecordPlace, offsets: Sequence[int], was_dispatched: bool) -> None:
        """Return offered tasks, so that they move to the task topic. Any thread may call this."""
        self._returns.append(partial(self._requeue, place, offsets, was_dispatched))

    def _run(self) -> None:
        try:
            while not self._thread.stopping.is_set():
                if self._consumer.survey() or self._wanted != self._grants:
                    self._follow(self._wanted)
                self._step()
            self._follow({number: grant._replace(is_leaving=True) for number, grant in self._grants.items()})
            deadline = time.monotonic() + COMMITTED_WITHIN_S
            while self._leaving and time.monotonic() < deadline:
                self._step()
        finally:
            self._consumer.close()

    def _follow(self, grants: Mapping[int, Grant]) -> None:
        for number, old in self._grants.items():
            if number not in grants or grants[number].epoch != old.epoch:
                self._drop(number)
                self._released.discard((number, old.epoch))
        self._grants, gained = grants, []
        for number, grant in grants.items():
            if not grant.is_leaving:
                partitions = [(topic, number) for topic, count in self._consumer.counts.items() if number < count]
                gained += [each for each in partitions if each not in self._spots]
            elif number not in self._leaving and not self.has_released(number, grant.epoch):
                self._leaving[number] = time.monotonic() + COMMITTED_WITHIN_S
                self._flow.leave(number)
        for topic, number in gained:
            spot = self._new_spot((topic, number))
            self._flow.assigned(spot, self._waits[topic], self._now_ms(), is_clean=grants[number].is_clean)
        if gained:
            self._consumer.assign(gained)

    def _new_spot(self, partition: PartitionId) -> TierPartition:
        self._assignments += 1
        spot = self._spots[partition] = TierPartition(*partition, self._assignments)
        return spot

    def _drop(self, number: int) -> None:
        self._leaving.pop(number, None)
        if partitions := [each for each in self._spots if each[1] == number]:
            self._consumer.unassign(partitions)
        for each in partitions:
            self._logs.forget(each)
            self._flow.revoked(self._spots.pop(each))
        for place in self._runs.drop(number):
            self._inlet.revoked(place)

    def _step(self) -> None:
        next_ms, now = self._flow.next_ms(), time.monotonic()
        wait_s = HURRIED_S if self._leaving or now < self._hurried_until else POLL_S
        if next_ms is not None:
            wait_s = min(wait_s, max(next_ms / 1000 - self._wall_s(), self._next_tick - now, 0.0))
        first = self._consumer.wait(wait_s)
        if jumped_s := self._clock.jumped_s(self._wall_s(), time.monotonic()):
            log.warning("clock_jumped by_s=%.3f: delayed tasks now follow the new system time", jumped_s)
        # Firing comes before reading, which may take long, but not before a change of ownership.
        may_fire = self._wanted == self._grants and time.monotonic() >= self._next_tick
        if may_fire and (instructions := self._flow.tick(self._now_ms())):
            self._next_tick = time.monotonic() + TOGETHER_S
            self._carry_out(instructions)
        if first is not None:
            self._take(self._consumer.records(first))
        while self._returns:
            self._returns.popleft()()
        now = time.monotonic()
        for move, indexes in self._moves.stored(now):
            self._flow.moves_acked([move.records[index] for index in indexes])
        self._moves.send_again(now)
        if self._leaving or now >= self._next_look:
            self._next_look = now + LOOK_EVERY_S
            self._give_up_places(now)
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

    def _take(self, messages: Sequence[Message]) -> None:
        groups: dict[PartitionId, list[TierRecord]] = {}
        for message in messages:
            topic, number, offset = record_position(message)
            if (partition := (topic, number)) not in self._spots:
                continue
            if self._logs.is_truncated(partition, offset, message.leader_epoch()):
                log.warning("log_became_shorter topic=%s partition=%d offset=%d", topic, number, offset)
                former = self._spots[partition]
                self._carry_out(self._flow.read(former, groups.pop(partition, []), self._now_ms()))
                self._to_delete.pop(partition, None)
                self._flow.truncated(former, self._new_spot(partition), self._now_ms())
            record = TierRecord(offset, message.timestamp()[1], message.key(), message.value())
            groups.setdefault(partition, []).append(record)
        for partition, records in groups.items():
            self._carry_out(self._flow.read(self._spots[partition], records, self._now_ms()))

    def _carry_out(self, instructions: Sequence[Instruction]) -> None:
        for instruction in instructions:
            match instruction:
                case Move(topic=topic, records=steps):
                    self._moves.store(instruction, topic, [(step.key, step.value) for step in steps])
                case RunHere():
                    self._offer(instruction)
                case Pause(tier_partition=spot):
                    self._consumer.pause(spot[:2])
                case Resume(tier_partition=spot, offset=offset):
                    self._consumer.resume(spot[:2], offset)

    def _offer(self, run: RunHere) -> None:
        now = time.monotonic()
        self._hurried_until = now + POLL_S
        by_spot: dict[TierPartition, list[MovingRecord]] = {}
        for step in sorted(run.records):  # they fire in the order of their due times, but offsets must ascend
            by_spot.setdefault(step.tier_partition, []).append(step)
        for steps in by_spot.values():
            place = self._runs.begin(run.queue, steps, now)
            _, offsets, keys, values = zip(*steps, strict=True)
            self._inlet.offer_due(RawRecords(place, keys, values, offsets, suspect_below=ALL * run.is_taken_over))

    def _requeue(self, place: RecordPlace, offsets: Sequence[int], must_claim: bool) -> None:
        steps = self._runs.end(place, offsets)
        if must_claim:
            steps = [step._replace(value=to_be_claimed(step.value)) for step in steps]
        self._carry_out(self._flow.requeue(place.queue, steps))

    def _give_up_places(self, now: float) -> None:
        for place in self._runs.give_up(now, self._leaving):
            self._inlet.revoked(place)
        left = self._runs.given_up()
        keys = [decode_key(step.key) for _, step in left]
        claims = self._keys.claims(keys)  # read first, because a claim disappears when its key is executed
        for (place, step), claim, is_executed in zip(left, claims, self._keys.executed(keys), strict=True):
            if is_executed:
                self._flow.ran(self._runs.end(place, [step.offset]))
            elif claim is not None:
                self._requeue(place, [step.offset], must_claim=True)

    def _commit(self) -> None:
        if self._flushing is None and (offsets := self._flow.to_commit()):
            self._flushing = offsets, self._flushes.ticket()
        if self._flushing is not None and self._flushes.is_over(self._flushing[1]):
            for spot, offset in self._flushing[0]:
                if self._spots.get(partition := spot[:2]) == spot:
                    self._flow.committed(spot, offset)
                    self._to_delete[partition] = offset
                    self._consumer.store(partition, offset, self._logs.epoch_before(partition, offset))
            self._flushing = None
        self._consumer.commit()

    def _release(self, now: float) -> None:
        """Finish the handovers that have no unclaimed task left, and whose commit is confirmed or overdue."""
        running = self._runs.numbers()
        uncommitted = {spot.partition for spot, _ in self._flow.to_commit()} | self._consumer.unconfirmed()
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
        envelope = decode_envelope(delayed.value)
        return queue_of(envelope, delayed.queue, self._lane_for(envelope.handler, envelope.kind))

    def _room(self, queue: QueueId, wanted: int) -> int:
        is_short = queue.priority == DUE and queue.lane in SHORT_LANES
        return min(wanted, max(0, OFFERED_MAX - len(self._runs))) if is_short else 0
