"""The delay tiers at work: one consumer of all tiers, in a thread that waits for the next due time (shell around `delay_flow.py`).

Each node reads its share of the delay tiers' partitions. The thread sleeps in the client's `poll` until the next task is due or something
comes, so a task fires about a millisecond after its time, or two when many do. Due is by this node's wall clock; it is read anew at each
turn, a quarter of a second apart at most, so a step of it is seen, and told. At the end nothing is fired: what was not acknowledged is read
again by the next owner.
"""

from __future__ import annotations

import logging
import math
import queue
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition

from quorate.cluster.engine.delay.clock_watch import ClockWatch
from quorate.cluster.engine.delay.delay_flow import (
    DelayFlow,
    Instruction,
    Move,
    MovingRecord,
    Pause,
    Resume,
    Routes,
    RunHere,
    TierPartition,
    TierRecord,
)
from quorate.cluster.engine.delay.due_runs import DueRuns
from quorate.cluster.engine.life.retry_record import to_be_claimed
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.log_watch import LogWatch
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.resumed_places import ResumedPlaces
from quorate.cluster.kafka.group_member import GroupMember
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.kafka.writing.producer import TaskProducer, read_place
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.values.dead_record import encode_dead
from quorate.cluster.values.delayed_record import Delayed
from quorate.cluster.values.envelope import decode_envelope, decode_key
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.records import RawRecords, RecordPlace
from quorate.cluster.values.topics import DUE, dead_topic, delay_topic, delay_topics, task_topic

POLL_S = 0.25  # what comes, or is due, ends a poll before; this long a step of the clock may go unseen
ANSWER_S = 0.05  # while something is under way, whose acknowledgement ends no poll
TOGETHER_S = 0.002  # between two firings: one by one, their sheer number would make them late
FETCH_RECORDS_MAX = 1000
COMMIT_EVERY_S = 0.2
ACKNOWLEDGED_WITHIN_S = 1.0  # of what is under way when partitions are given up; it comes twice otherwise
DELETE_EVERY_S = 30.0
LOOK_EVERY_S = 1.0  # for tasks that run for long
FLUSH_S = 1.0  # what the last commit waits for the ledger's disks
BARRIER_S, BARRIER_EVERY_S = 0.25, 1.0  # how long it is waited for, and tried again
SHORT_LANES = ("cpu-short", "io-short")
ALL = 2**63  # above every offset

log = logging.getLogger(__name__)


class Inlet(Protocol):
    """Where tasks run that fire here: as that of the lanes' consumers. `take_fired` says how many may; `held`: those that do already."""

    def take_fired(self, lane: str, wanted: int, held: int) -> int: ...

    def deliver(self, records: RawRecords) -> None: ...

    def revoked(self, place: RecordPlace) -> None: ...

    def is_running(self, key: int) -> bool: ...


class Delayer:
    """`producer`: acknowledged by all. `barrier` as for the lanes' consumers. `lane_for(handler, kind)`: where a task that is due belongs.
    `executed` and `claims` ask this node's replica of the ledger; what is dropped on its word completes when `flushes` say that the marks
    are on disks. `wall_s`: the clock by which tasks are due."""

    def __init__(
        self,
        consumer: Consumer,
        producer: TaskProducer,
        kafka: KafkaAccess | str,
        prefix: str,
        *,
        inlet: Inlet,
        barrier: Callable[[float], bool],
        lane_for: Callable[[str, str], str],
        executed: Callable[[Sequence[int]], list[bool]],
        claims: Callable[[Sequence[int]], Sequence[object | None]],
        flushes: FlushBarrier,
        failed: Callable[[BaseException], None],
        wall_s: Callable[[], float] = time.time,
    ) -> None:
        self._consumer, self._producer, self._prefix = consumer, producer, prefix
        self._inlet, self._barrier = inlet, barrier
        self._lane_for, self._flushes = lane_for, flushes
        self._executed, self._claims = executed, claims
        self._flushing: tuple[list[tuple[TierPartition, int]], int] | None = (
            None  # what is to be committed after a flush
        )
        self._waits = delay_topics(prefix)
        self._short = {task_topic(prefix, lane, DUE): lane for lane in SHORT_LANES}
        places = Routes(lane=self._lane, tier=partial(delay_topic, prefix), room=self._room, dead=self._dead)
        self._flow = DelayFlow(places, executed=executed)
        self._logs, self._errors = LogWatch(), ReaderErrors("delay")
        self._places = ResumedPlaces(consumer)
        self._deleter = RecordDeleter(kafka)
        self._spots: dict[tuple[str, int], TierPartition] = {}
        self._numbers = 0
        self._moves: ReliableStore[Move] = ReliableStore(producer, _nothing, self._is_wanted)
        self._fired = DueRuns()
        self._ran: queue.SimpleQueue[tuple[RecordPlace, Sequence[int]]] = queue.SimpleQueue()
        self._needs_barrier = False
        self._next_barrier = 0.0
        self._next_tick = self._next_commit = self._next_delete = self._next_look = 0.0
        self._wall_s = wall_s
        self._clock = ClockWatch(wall_s(), time.monotonic())
        self._to_delete: dict[tuple[str, int], int] = {}
        self.membership = self._thread = GroupMember(
            "delay",
            consumer,
            list(self._waits),
            step=self._step,
            conclude=self._conclude,
            assigned=self._assigned,
            revoked=self._revoked,
            lost=self._lost,
            failed=failed,
        )
        self.start, self.stop = self._thread.start, self._thread.stop

    @property
    def counters(self) -> dict[str, int]:
        return {**self._flow.counters, "near": self._flow.near}

    def complete(self, place: RecordPlace, offsets: Sequence[int]) -> None:
        """Tasks that fired here are marked. Any thread. Takes effect only while the partition is still ours."""
        self._ran.put((place, offsets))

    def _step(self) -> None:
        next_ms, wait_s = self._flow.next_ms(), ANSWER_S if self._flow.moving else POLL_S
        if next_ms is not None:
            wait_s = min(wait_s, max(next_ms / 1000 - self._wall_s(), self._next_tick - time.monotonic(), 0.0))
        # The library cuts off what is less than a millisecond, and would not wait at all.
        first = self._consumer.poll(math.ceil(wait_s * 1000) / 1000)
        if jumped_s := self._clock.jumped_s(self._wall_s(), time.monotonic()):
            log.warning("clock_jumped by_s=%.3f: delayed tasks now follow the new system time", jumped_s)
        if time.monotonic() >= self._next_tick:
            instructions = self._flow.tick(self._now_ms())  # before what has come: that may be much
            if instructions:
                self._next_tick = time.monotonic() + TOGETHER_S
                self._carry_out(instructions)
        if first is not None:
            self._take([first, *self._consumer.consume(FETCH_RECORDS_MAX - 1, 0)])
        self._take_answers()
        self._take_ran()
        now = time.monotonic()
        self._moves.send_again(now)
        if now >= self._next_commit:
            self._next_commit = now + COMMIT_EVERY_S
            self._commit(wait=False)
        if now >= self._next_look:
            self._next_look = now + LOOK_EVERY_S
            self._give_up_places(now)
        if now >= self._next_delete:
            self._next_delete = now + DELETE_EVERY_S
            self._deleter.delete_below(self._to_delete)
            self._to_delete = {}

    def _take(self, messages: Sequence[Message]) -> None:
        groups: dict[tuple[str, int], list[TierRecord]] = {}
        for message in self._places.whole(self._errors.records(messages)):
            topic, partition, offset = read_place(message)
            if self._logs.is_shorter((topic, partition), offset, message.leader_epoch()):
                self._read(topic, partition, groups.pop((topic, partition), []))
                self._begin_anew(topic, partition, offset)
            read = TierRecord(offset, message.timestamp()[1], message.key(), message.value())
            groups.setdefault((topic, partition), []).append(read)
        for (topic, partition), records in groups.items():
            self._read(topic, partition, records)

    def _read(self, topic: str, partition: int, records: Sequence[TierRecord]) -> None:
        spot = self._spots.get((topic, partition))
        if spot is not None and records:
            self._carry_out(self._flow.read(spot, records, self._now_ms()))

    def _begin_anew(self, topic: str, partition: int, offset: int) -> None:
        former = self._spots.get((topic, partition))
        if former is not None:
            log.warning("log_became_shorter topic=%s partition=%d offset=%d", topic, partition, offset)
            self._to_delete.pop((topic, partition), None)
            self._numbers += 1
            fresh = self._spots[topic, partition] = TierPartition(topic, partition, self._numbers)
            self._flow.cut(former, fresh, self._now_ms())

    def _carry_out(self, instructions: Sequence[Instruction]) -> None:
        for instruction in instructions:
            match instruction:
                case Move():
                    self._send(instruction)
                case RunHere():
                    self._run_here(instruction)
                case Pause():
                    self._consumer.pause([_part(instruction.spot)])
                case Resume():
                    part = _part(instruction.spot, instruction.offset)
                    try:
                        self._consumer.seek(part)
                        self._consumer.resume([_part(instruction.spot)])
                    except KafkaException as error:  # its assignment is over, which will be heard of soon
                        log.info("delay_not_resumed", extra={"spot": str(instruction.spot), "error": str(error)})

    def _send(self, move: Move) -> None:
        self._moves.store(move, move.topic, [(step.key, step.value) for step in move.steps])

    def _is_wanted(self, move: Move, place: int) -> bool:
        return self._flow.is_wanted(move.steps[place])

    def _room(self, topic: str, wanted: int) -> int:
        """A long task would keep the offset of its partition, which all lanes share, for long: those go to their lane's topic."""
        lane = self._short.get(topic)
        if lane is None or not self._sees_marks():
            return 0
        return self._inlet.take_fired(lane, wanted, self._fired.held(lane))

    def _sees_marks(self) -> bool:
        """Those that former owners of our partitions have made. Until then, what is due is judged where it is read next."""
        if self._needs_barrier and time.monotonic() >= self._next_barrier:
            self._needs_barrier = not self._barrier(BARRIER_S)
            self._next_barrier = time.monotonic() + BARRIER_EVERY_S
        return not self._needs_barrier

    def _run_here(self, run: RunHere) -> None:
        by_spot: dict[TierPartition, list[MovingRecord]] = {}
        for step in run.steps:
            by_spot.setdefault(step.spot, []).append(step)
        for steps in by_spot.values():
            place = self._fired.begin(self._short[run.topic], run.topic, steps, time.monotonic())
            _, offsets, keys, values = zip(*steps, strict=True)
            self._inlet.deliver(RawRecords(place, keys, values, offsets, ALL if run.is_taken_over else 0))

    def _take_ran(self) -> None:
        while True:
            try:
                place, offsets = self._ran.get_nowait()
            except queue.Empty:
                return
            self._flow.ran(self._fired.end(place, offsets))

    def _give_up_places(self, now: float) -> None:
        """Of tasks that run for long. The ledger is asked for claims first: there is none any more when a key is executed."""
        self._fired.look(self._inlet.is_running)
        for place in self._fired.give_up(now):
            self._inlet.revoked(place)
        if not (left := self._fired.given_up()):
            return
        keys = [decode_key(step.key) for _, step in left]
        claims = self._claims(keys)
        for (place, step), key, claim, is_executed in zip(left, keys, claims, self._executed(keys), strict=True):
            if is_executed:
                self._flow.ran(self._fired.end(place, [step.offset]))
            elif claim is not None:
                self._fired.moved(place, step, key)
                self._carry_out(self._flow.move(place.topic, [step._replace(value=to_be_claimed(step.value))]))

    def _take_answers(self) -> None:
        for move, places in self._moves.stored(time.monotonic()):
            self._flow.kept([move.steps[place] for place in places])

    def _commit(self, *, wait: bool) -> None:
        if (self._flushing is None or wait) and (wanted := self._flow.to_commit()):
            self._flushing = wanted, self._flushes.ticket()
        if self._flushing is None:
            return
        found, ticket = self._flushing
        if not self._flushes.wait(ticket, FLUSH_S if wait else 0.0):
            return
        self._flushing = None
        for spot, offset in found:
            self._flow.committed(spot, offset)
            self._to_delete[spot.topic, spot.partition] = offset
        epoch_before = self._logs.epoch_before
        offsets = [
            TopicPartition(spot.topic, spot.partition, offset, leader_epoch=epoch_before(spot[:2], offset))
            for spot, offset in found
        ]
        try:
            if wait:
                self._consumer.commit(offsets=offsets, asynchronous=False)
            else:
                self._consumer.commit(offsets=offsets, asynchronous=True)
        except KafkaException:  # committed next time; after a death they are moved twice
            for spot, _ in found:
                self._flow.committed(spot, None)

    def _conclude(self) -> None:
        """What is under way may still be acknowledged, or marked; the rest is the next owner's."""
        deadline = time.monotonic() + ACKNOWLEDGED_WITHIN_S
        while True:
            self._take_answers()
            self._take_ran()
            is_over = self._moves.is_repeating or not (self._flow.moving or len(self._fired))
            if is_over or time.monotonic() >= deadline:
                break
            time.sleep(0.005)
        self._commit(wait=True)

    def _assigned(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        self._places.assigned(parts)
        for part in parts:
            self._numbers += 1
            spot = TierPartition(part.topic, part.partition, self._numbers)
            self._spots[part.topic, part.partition] = spot
            self._flow.assigned(spot, self._waits[part.topic], self._now_ms())
        self._needs_barrier = self._needs_barrier or bool(parts)

    def _revoked(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        self._conclude()
        self._lost(_consumer, parts)

    def _lost(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        self._flushing = None
        self._places.gone(parts)
        for part in parts:
            self._logs.forget((part.topic, part.partition))
        spots = [self._spots.pop((part.topic, part.partition), None) for part in parts]
        gone = [spot for spot in spots if spot is not None]
        asleep = [_part(spot) for spot in gone if self._flow.is_asleep(spot)]
        if asleep:
            self._consumer.resume(asleep)  # the library would remember it until they come back to us
        for spot in gone:
            self._flow.revoked(spot)
        for place in self._fired.revoked(gone):
            self._inlet.revoked(place)

    def _now_ms(self) -> int:
        """Rounded down: nothing that is due by it is early."""
        return int(self._wall_s() * 1000)

    def _lane(self, delayed: Delayed) -> str:
        envelope = decode_envelope(delayed.value)
        lane = self._lane_for(envelope.handler, envelope.kind)
        return task_topic(self._prefix, lane, delayed.queue)

    def _dead(self, reason: str, value: bytes) -> tuple[str, bytes]:
        return dead_topic(self._prefix), encode_dead(reason, value)


def _nothing() -> None:
    """Acknowledgements are looked for at each turn."""


def _part(spot: TierPartition, offset: int | None = None) -> TopicPartition:
    if offset is None:
        return TopicPartition(spot.topic, spot.partition)
    return TopicPartition(spot.topic, spot.partition, offset)
