"""The thread that reads this node's partitions of the delay tiers, and passes tasks on when they are due.

The thread sleeps in the consumer's `poll` until a record arrives or a wait ends by this node's wall clock. `DelayFlow`
decides what then happens to the record, and this thread carries that out. Usually the record moves to a shorter tier or
to the task topic.

To save that round trip through Kafka, a short task that is due is instead *offered* to the *sink*, the thread that
starts this node's tasks. The tier's offset cannot be committed past the task until the offer ends in one of three ways:

- The sink reports that the task is complete.
- The sink gives the task back, and its record moves to the task topic.
- The task runs too long, and this thread *revokes* the offer. The task keeps running, and the sink claims it through
  Raft. Its record then moves to the task topic, and the claim keeps other nodes from starting the task a second time.

Partitions are assigned through Raft, and not by Kafka's consumer groups. A *grant* for number N gives this node
partition N of every tier. When a grant is marked as leaving, the thread hands these partitions to the next owner:

1. It stops passing on their tasks.
2. It revokes the offers of the tasks that are still running.
3. It commits the offsets and reports the grant as released. The next owner reads the remaining records.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from confluent_kafka import Message

from quorate.cluster.kafka.consuming.consumers import record_position
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.truncation import TruncationDetector
from quorate.cluster.kafka.topics.completed_records import CompletedRecords
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.delays.clock_watch import ClockWatch
from quorate.cluster.node.delays.delay_flow import DelayFlow, Destinations
from quorate.cluster.node.delays.delay_instructions import (
    Instruction,
    Move,
    MovingRecord,
    Pause,
    Resume,
    RunHere,
    TierPartition,
    TierRecord,
)
from quorate.cluster.node.delays.due_runs import DueRuns
from quorate.cluster.node.delays.tier_consumer import TierConsumer
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.retries.retry_record import with_claim_required
from quorate.cluster.values.formats.dead_record import encode_dead
from quorate.cluster.values.formats.delayed_record import Delayed, RecordId
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import queue_of
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import PartitionId, RawRecords, RecordOrigin
from quorate.cluster.values.log.topics import DUE, dead_topic, delay_topic, delay_topics, tasks_topic
from quorate.cluster.watched_thread import WatchedThread

IDLE_POLL_S = 0.2  # other threads cannot interrupt a poll, so new grants wait up to this long
POLL_S = 0.05  # used while an offer, a move or a commit is unanswered
FAST_POLL_S = 0.005  # used during a handover, and just after an offer, which the sink may give back immediately
TICK_INTERVAL_S = 0.002  # the least time between two rounds of due tasks, so that they are handled in batches
COMMIT_EVERY_S = 0.2
HANDOVER_COMMIT_TIMEOUT_S = 1.0  # a handover then continues without the commit, and the next owner rereads some records
DELETE_EVERY_S = 30.0
VERIFY_TIMEOUT_S = 2.0  # if Kafka does not confirm the topics in time, the deletion waits for the next round
SLOW_CHECK_EVERY_S = 1.0  # how often to look for offered tasks that run too long
OFFERED_MAX = 10_000  # further due tasks go to the task topic
SHORT_LANES = ("cpu-short", "io-short")  # a long task would delay the commits of its tier's partition
ABOVE_ALL_OFFSETS = 2**63

log = logging.getLogger(__name__)


class _PendingCommit(NamedTuple):
    """Offsets that may be committed once the ledger flush with this ticket has finished."""

    offsets: list[tuple[TierPartition, int]]
    flush_ticket: int


class DueTaskSink(Protocol):
    """Runs due tasks. It reports each offered offset to `Delayer.complete` or `Delayer.give_back`."""

    def offer_due(self, records: RawRecords) -> None: ...

    def revoked(self, origin: RecordOrigin) -> None:
        """Start no more tasks of this offered batch, and claim those that are still running."""


class Delayer(WatchedThread):
    """The `delay` thread. `PartitionKeeper` gives it grants through `assign`, and polls `has_released`.

    Args:
        context: The parts that the whole node shares. Only the local replica of its ledger is read.
        producer: A producer with `acks=all`.
        sink: Receives short tasks that are due.
        flushes: Delays a commit until the ledger has the outcomes of the committed tasks on disk.
        wall_s: The clock by which tasks are due.
        watch: Reports when a tier is replaced, and receives the problems with Kafka.
        is_refused: See `Destinations`.
        is_replaced: See `DelayFlow`.
    """

    def __init__(
        self,
        context: NodeContext,
        producer: TaskProducer,
        sink: DueTaskSink,
        *,
        flushes: FlushBarrier,
        wall_s: Callable[[], float] = time.time,
        watch: TopicWatch | None = None,
        is_refused: Callable[[str], bool] = lambda handler: False,
        is_replaced: Callable[[RecordId], bool] = lambda record: False,
    ) -> None:
        kafka, prefix = context.settings.kafka_access, context.settings.prefix
        self._ledger = context.ledger
        self._lane_for = context.labels.lane_for
        self._sink = sink
        self._flushes = flushes
        self._wall_s = wall_s
        self._watch = watch = watch or TopicWatch(kafka)
        self._is_rotated = threading.Event()  # the consumer must be replaced, to use new credentials
        watch.on_rotated.append(self._is_rotated.set)
        self._new_consumer = partial(TierConsumer, kafka, prefix, context.settings.name, watch)
        self._consumer = self._new_consumer()
        self._deleter = RecordDeleter(kafka, watch.problems)
        self._tier_delays = delay_topics(prefix)
        routes = Destinations(
            tasks=tasks_topic(prefix),
            queue=self._queue_of,
            tier=partial(delay_topic, prefix),
            local_capacity=self._offer_capacity,
            dead=lambda reason, value: (dead_topic(prefix), encode_dead(reason, value)),
            is_refused=is_refused,
        )
        self._delay_flow = DelayFlow(routes, executed=context.ledger.executed, is_replaced=is_replaced)
        self._offered = DueRuns()  # the tasks that were offered to the sink and have not come back
        self._truncation = TruncationDetector()
        self._clock = ClockWatch(wall_s(), time.monotonic())
        # Writes the moved records, and sends each again until Kafka acknowledges it or it is no longer wanted.
        self._moves: ReliableStore[Move] = ReliableStore(
            producer,
            on_answer=lambda: None,  # `_step` polls for the answers
            is_wanted=lambda move, index: self._delay_flow.is_wanted(move.records[index]),
        )
        # `complete` and `give_back` queue their work here for this thread. The number of offers bounds the queue.
        self._callbacks: deque[Callable[[], None]] = deque()
        # By partition number. `assign` sets the new grants, and this thread then applies them.
        self._new_grants: Mapping[int, Grant] = {}
        self._grants: Mapping[int, Grant] = {}
        self._handover_deadlines: dict[int, float] = {}  # the deadline of each handover, by partition number
        self._released: set[tuple[int, int]] = set()  # partition number and epoch of each finished handover
        self._interrupted: set[tuple[int, int]] = set()  # the same for the grants that had to start over
        # The current assignment of each owned partition. Offsets from an earlier assignment are not committed.
        self._partitions: dict[PartitionId, TierPartition] = {}
        self._assignment_count = 0
        self._pending_commit: _PendingCommit | None = None
        self._to_delete: dict[PartitionId, int] = {}  # committed offsets, below which Kafka may delete the records
        self._completed = CompletedRecords()
        self._next_tick = self._next_commit = self._next_delete = self._next_slow_check = self._fast_poll_until = 0.0
        super().__init__("delay", self._run, context.failed)

    @property
    def counters(self) -> dict[str, int]:
        """`near` is the number of tasks that wait in memory until they are due."""
        return {"near": self._delay_flow.near}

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
        """Return whether a grant has been handed over. `epoch` tells successive grants of a partition number apart."""
        return (number, epoch) in self._released

    def complete(self, origin: RecordOrigin, offsets: Sequence[int]) -> None:
        """Report that the ledger has recorded offered tasks as executed. Any thread may call this."""
        self._callbacks.append(lambda: self._delay_flow.ran(self._offered.end(origin, offsets)))

    def give_back(self, origin: RecordOrigin, offsets: Sequence[int], was_dispatched: bool) -> None:
        """Return offered tasks, so that they move to the task topic. Any thread may call this.

        `was_dispatched` means that the node had accepted the tasks. They may have started, so they must be claimed
        before they run again.
        """
        self._callbacks.append(partial(self._requeue, origin, offsets, was_dispatched))

    def _run(self) -> None:
        try:
            while not self.stopping.is_set():
                if self._consumer.follower.take_replaced() or self._is_rotated.is_set():
                    self._start_over()
                if self._consumer.refresh_counts() or self._new_grants != self._grants:
                    self._apply_grants(self._new_grants)
                self._step()
            # The node is stopping, so hand over all partitions.
            self._apply_grants({number: grant._replace(is_leaving=True) for number, grant in self._grants.items()})
            deadline = time.monotonic() + HANDOVER_COMMIT_TIMEOUT_S
            while self._handover_deadlines and time.monotonic() < deadline:
                self._step()
        finally:
            self._consumer.close()

    def _start_over(self) -> None:
        """Drop all partitions because of a replaced tier or new credentials, and read them as a new owner would."""
        is_rotated = self._is_rotated.is_set()
        self._is_rotated.clear()
        for number in self._grants:
            self._drop_partitions(number)
        self._to_delete, self._interrupted = {}, {(number, grant.epoch) for number, grant in self._grants.items()}
        self._consumer.errors.clear()
        (self._consumer.retire if is_rotated else self._consumer.close)()
        self._consumer = self._new_consumer()

    def _apply_grants(self, grants: Mapping[int, Grant]) -> None:
        """Drop the partitions that were lost, begin the requested handovers, and start reading new partitions."""
        for number, old in self._grants.items():
            if number not in grants or grants[number].epoch != old.epoch:
                self._drop_partitions(number)
                self._released.discard((number, old.epoch))
        self._grants = grants
        gained: list[PartitionId] = []
        for number, grant in grants.items():
            if not grant.is_leaving:
                partitions = [(topic, number) for topic, count in self._consumer.counts.items() if number < count]
                gained += [each for each in partitions if each not in self._partitions]
            elif number not in self._handover_deadlines and not self.has_released(number, grant.epoch):
                self._handover_deadlines[number] = time.monotonic() + HANDOVER_COMMIT_TIMEOUT_S
                self._delay_flow.leave(number)
        for topic, number in gained:
            assigned = self._new_assignment((topic, number))
            # Without a graceful handover, due tasks may still be running, and must be claimed.
            is_clean = grants[number].is_clean and (number, grants[number].epoch) not in self._interrupted
            self._delay_flow.assigned(assigned, self._tier_delays[topic], self._now_ms(), is_clean=is_clean)
        if gained:
            self._consumer.assign(gained)

    def _new_assignment(self, partition: PartitionId) -> TierPartition:
        """Begin a new period of ownership, with a number that distinguishes it from earlier periods."""
        self._assignment_count += 1
        assigned = self._partitions[partition] = TierPartition(*partition, self._assignment_count)
        return assigned

    def _drop_partitions(self, number: int) -> None:
        """Stop reading this partition number of every tier, and revoke the offers of its tasks."""
        self._handover_deadlines.pop(number, None)
        if partitions := [each for each in self._partitions if each[1] == number]:
            self._consumer.unassign(partitions)
        for partition in partitions:
            self._truncation.forget(partition)
            self._forget_commit(partition)
            self._delay_flow.revoked(self._partitions.pop(partition))  # forgets the partition's waiting tasks
        for origin in self._offered.drop(number):
            self._sink.revoked(origin)

    def _step(self) -> None:
        """Wait for a record or the next due time, pass on the due tasks, and then do the periodic work."""
        first_message = self._consumer.poll(self._wait_s(time.monotonic()))
        if jumped_s := self._clock.jumped_s(self._wall_s(), time.monotonic()):
            log.warning("clock_jumped by_s=%.3f: delayed tasks now follow the new system time", jumped_s)
        # Pass on the due tasks before reading the new records, which may take long. If the grants have changed, skip
        # this until they are applied, because the tasks may belong to another node by now.
        may_tick = self._new_grants == self._grants and time.monotonic() >= self._next_tick
        if may_tick and (instructions := self._delay_flow.tick(self._now_ms())):
            self._next_tick = time.monotonic() + TICK_INTERVAL_S
            self._execute(instructions)
        if first_message is not None:
            self._read_messages(self._consumer.records(first_message))
        while self._callbacks:
            self._callbacks.popleft()()
        now = time.monotonic()
        for move, indexes in self._moves.stored(now):
            self._delay_flow.moves_acked([move.records[index] for index in indexes])
        self._moves.send_again(now)
        self._do_periodic_work(now)

    def _wait_s(self, now: float) -> float:
        """Return how long to wait for a record."""
        if self._handover_deadlines or now < self._fast_poll_until:
            wait_s = FAST_POLL_S
        elif len(self._offered) or self._delay_flow.moving or self._pending_commit or self._consumer.is_busy:
            wait_s = POLL_S
        else:
            wait_s = IDLE_POLL_S
        if (next_due_ms := self._delay_flow.next_ms()) is None:
            return wait_s
        return min(wait_s, max(next_due_ms / 1000 - self._wall_s(), self._next_tick - now, 0.0))

    def _do_periodic_work(self, now: float) -> None:
        """Revoke slow offers, commit, and delete records, each at its interval. A handover speeds up the first two."""
        if self._handover_deadlines or now >= self._next_slow_check:
            self._next_slow_check = now + SLOW_CHECK_EVERY_S
            self._revoke_slow_runs(now)
            self._deleter.close_if_idle()
        if self._handover_deadlines or now >= self._next_commit:
            self._next_commit = now + COMMIT_EVERY_S
            self._commit()
        if self._handover_deadlines:
            self._finish_handovers(now)
        if now >= self._next_delete:
            self._next_delete = now + DELETE_EVERY_S
            self._delete_finished(now)

    def _delete_finished(self, now: float) -> None:
        """Delete the records that were committed minutes ago, so that `deletion_audit.py` sees no lost tasks in them."""
        unconfirmed = self._consumer.unconfirmed()
        current = {each: offset for each, offset in self._to_delete.items() if each[1] not in unconfirmed}
        deletable = {
            each: offset for each, offset in self._completed.committed(current, now).items() if each in current
        }
        if deletable and self._consumer.follower.verify(VERIFY_TIMEOUT_S):
            self._deleter.delete_below(deletable)

    def _forget_commit(self, partition: PartitionId) -> None:
        if self._to_delete.pop(partition, None) is not None:
            self._completed.forget()

    def _read_messages(self, messages: Sequence[Message]) -> None:
        """Pass the records to `DelayFlow` by partition.

        If Kafka has truncated a partition, its offsets are reused for other records, so it gets a new assignment.
        """
        groups: dict[PartitionId, list[TierRecord]] = {}
        for message in messages:
            topic, number, offset = record_position(message)
            if (partition := (topic, number)) not in self._partitions:
                continue
            if self._truncation.is_truncated(partition, offset, message.leader_epoch()):
                log.warning("log_became_shorter topic=%s partition=%d offset=%d", topic, number, offset)
                self._watch.look_soon()  # the topic may have been replaced
                former = self._partitions[partition]
                # The records collected so far were read before the truncation, so they belong to the former assignment.
                self._execute(self._delay_flow.read(former, groups.pop(partition, []), self._now_ms()))
                self._forget_commit(partition)
                self._delay_flow.truncated(former, self._new_assignment(partition), self._now_ms())
            record = TierRecord(offset, message.timestamp()[1], message.key(), message.value())
            groups.setdefault(partition, []).append(record)
        for partition, records in groups.items():
            self._execute(self._delay_flow.read(self._partitions[partition], records, self._now_ms()))

    def _execute(self, instructions: Sequence[Instruction]) -> None:
        for instruction in instructions:
            match instruction:
                case Move(topic=topic, records=records):
                    self._moves.store(instruction, topic, [(moving.key, moving.value) for moving in records])
                case RunHere():
                    self._offer(instruction)
                case Pause(tier_partition=assigned):
                    self._consumer.pause((assigned.topic, assigned.partition))
                case Resume(tier_partition=assigned, offset=offset):
                    self._truncation.sought((assigned.topic, assigned.partition), offset)
                    self._consumer.resume((assigned.topic, assigned.partition), offset)

    def _offer(self, run: RunHere) -> None:
        """Offer due tasks to the sink, in one batch per partition."""
        now = time.monotonic()
        self._fast_poll_until = now + POLL_S
        by_partition: dict[TierPartition, list[MovingRecord]] = {}
        for moving in sorted(run.records):  # they arrive in order of due time, but the sink needs ascending offsets
            by_partition.setdefault(moving.tier_partition, []).append(moving)
        for records in by_partition.values():
            origin = self._offered.begin(run.queue, records, now)
            _, offsets, keys, values = zip(*records, strict=True)
            # If the previous owner died, it may have been running these tasks, so each must be claimed before it runs.
            # The sink does that for the offsets below `suspect_below`.
            suspect_below = ABOVE_ALL_OFFSETS if run.is_taken_over else 0
            self._sink.offer_due(RawRecords(origin, keys, values, offsets, suspect_below=suspect_below))

    def _requeue(self, origin: RecordOrigin, offsets: Sequence[int], must_claim: bool) -> None:
        """Move offered tasks to the task topic. With `must_claim`, they will be claimed before they run."""
        records = self._offered.end(origin, offsets)
        if must_claim:
            records = [moving._replace(value=with_claim_required(moving.value)) for moving in records]
        self._execute(self._delay_flow.requeue(origin.queue, records))

    def _revoke_slow_runs(self, now: float) -> None:
        """Revoke the offers of tasks that run too long or whose partition is being handed over.

        The sink needs some time to claim a revoked task, so every call also looks at the offers revoked earlier. If
        the task has finished, its offset may be committed. If it has been claimed, its record moves to the task topic.
        """
        newly_revoked = self._offered.give_up(now, leaving=self._handover_deadlines)
        for origin in newly_revoked:
            self._sink.revoked(origin)
        revoked = self._offered.given_up()  # all revoked tasks that have not come back yet
        keys = [decode_key(moving.key) for _, moving in revoked]
        claims = self._ledger.claims(keys)  # read first, because a claim disappears when its key is executed
        for (origin, moving), claim, is_executed in zip(revoked, claims, self._ledger.executed(keys), strict=True):
            if is_executed:
                self._delay_flow.ran(self._offered.end(origin, [moving.offset]))
            elif claim is not None:
                self._requeue(origin, [moving.offset], must_claim=True)

    def _commit(self) -> None:
        """Commit the finished offsets, once the ledger has flushed the outcomes of their tasks to disk."""
        if self._pending_commit is None and (offsets := self._delay_flow.to_commit()):
            self._pending_commit = _PendingCommit(offsets, self._flushes.ticket())
        if self._pending_commit is not None and self._flushes.is_over(self._pending_commit.flush_ticket):
            for assigned, offset in self._pending_commit.offsets:
                partition = (assigned.topic, assigned.partition)
                if self._partitions.get(partition) == assigned:  # otherwise the offset is from an earlier assignment
                    self._delay_flow.committed(assigned, offset)
                    self._to_delete[partition] = offset
                    self._consumer.store(partition, offset, self._truncation.epoch_before(partition, offset))
            self._pending_commit = None
        self._consumer.commit()

    def _finish_handovers(self, now: float) -> None:
        """Release each leaving grant that has no offered task left, once its commit is confirmed or overdue."""
        numbers_with_offers = self._offered.numbers()
        uncommitted = {assigned.partition for assigned, _ in self._delay_flow.to_commit()}
        uncommitted |= self._consumer.unconfirmed()
        for number, deadline in list(self._handover_deadlines.items()):
            if number in numbers_with_offers:
                continue
            is_overdue = now >= deadline
            if is_overdue or not (self._delay_flow.is_moving(number) or number in uncommitted):
                self._drop_partitions(number)
                self._released.add((number, self._grants[number].epoch))

    def _now_ms(self) -> int:
        """Return the wall clock rounded down, so that no task counts as due early."""
        return int(self._wall_s() * 1000)

    def _queue_of(self, delayed: Delayed) -> QueueId:
        """Return the queue that a task joins when it is due."""
        envelope = decode_envelope(delayed.value)
        priority = delayed.queue  # despite its name, this field holds only the priority
        return queue_of(envelope, priority, self._lane_for(envelope.handler, envelope.kind))

    def _offer_capacity(self, queue: QueueId, wanted: int) -> int:
        """Return how many of `wanted` tasks may be offered to the sink.

        Only short tasks are offered, and only if they were submitted to run as soon as they are due (priority `DUE`).
        """
        is_short = queue.priority == DUE and queue.lane in SHORT_LANES
        return min(wanted, max(0, OFFERED_MAX - len(self._offered))) if is_short else 0
