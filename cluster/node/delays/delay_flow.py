"""Moves delayed tasks through the delay topics, and dispatches them when they are due.

A Kafka partition is read in order, so a long delay would hold up the shorter ones behind it. Delayed tasks therefore
wait in *tiers*: topics in which every record waits equally long (15 s, one minute, four minutes and so on). A task
passes through ever shorter tiers, and spends its last seconds in an in-memory heap. A task with a delay under 15 s
starts in the `near` topic, which has no wait.

`DelayFlow` does no I/O. It returns instructions, and its caller reports their results. A *move* writes a record to
another topic. To *fire* a task is to take it from the heap and dispatch it.

    read from a tier -> its wait is not over -> Pause the partition, and Resume it when the wait is over
                     -> due in 15 s or more  -> Move to the next tier
                     -> due sooner           -> heap
    read from `near` -> heap
    fire -> RunHere, if this node accepts the task -> the caller calls `ran`, or `requeue` if it did not run
         -> Move to the task topic otherwise       -> the caller calls `moves_acked`

A record's offset *completes*, and may be committed, only when Kafka has acknowledged the move, or when the task is
recorded as executed. After a crash, the partition's next owner therefore reads the unfinished records again. That can
duplicate a task, but the copies have the same task ID and are detected where they run.

The heap and the unacknowledged moves are bounded. At either bound, the partition is paused too. Records that the Kafka
client had already fetched from a paused partition are read again when it resumes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.kafka.consuming.offset_window import OffsetWindow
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
from quorate.cluster.node.delays.due_heap import DueHeap
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import Delayed, RecordId, decode_delayed, encode_delayed, record_id
from quorate.cluster.values.formats.envelope import decode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.delay_tiers import NEAR_S, tier_exit_ms, tier_s
from quorate.cluster.values.log.queues import QueueId

MOVE_EARLY_MS = 250  # a record this close to the end of its wait moves now, because pausing discards the read-ahead
MOVES_MAX = 10_000  # records sent and not acknowledged
OPEN_OFFSETS_MAX = 200_000  # read but not completed, per partition; the heap may hold all of them
CAPACITY_POLL_MS = 20  # the interval between checks for free capacity
RESUME_REPEAT_MS = 2000  # the Kafka client can lose a seek, so a resume is repeated until a record arrives
POSTPONE_S = 60
CLOCK_SKEW_MS = 1000  # how far a previous owner's clock may have been ahead


@dataclass(frozen=True, slots=True, kw_only=True)
class Destinations:
    """The destinations of delayed tasks.

    Attributes:
        tasks: The task topic.
        queue: Returns the queue of a task (its handler, priority, tenant and so on). Raises `RecordError` if the record
            contains no task.
        tier: Returns the topic of the tier with this wait.
        local_capacity: Given a queue and a number of due tasks, returns how many of them this node accepts for
            `RunHere`. It accepts only short tasks, and only a limited number.
        dead: Returns the topic and the value for an unreadable record, given the reason and its bytes.
        is_refused: Returns whether a handler's backlog has filled a node's index. Its due tasks are then postponed.
    """

    tasks: str
    queue: Callable[[Delayed], QueueId]
    tier: Callable[[int], str]
    local_capacity: Callable[[QueueId, int], int]
    dead: Callable[[str, bytes], tuple[str, bytes]]
    is_refused: Callable[[str], bool] = lambda handler: False


@dataclass(slots=True)
class _Partition:
    """The state of one owned tier partition.

    Attributes:
        wait_s: The tier's wait, or None for the `near` topic.
        since_ms: When the partition was assigned.
        is_clean: Whether the previous owner handed it over gracefully.
        is_leaving: Whether it is being handed over to another node.
        moving: The number of its moves that Kafka has not acknowledged.
        window: The offsets that were read, and which of them have completed.
        next_offset: The offset that is expected next.
        paused_until_ms: When to resume the partition, or None if it is not paused.
        resumed_ms: When it was resumed, or None once a record has arrived.
        gap: The last gap in the offsets, as (expected, received).
        is_truncated: Whether Kafka truncated its log. Records already read still fire, but no offset is committed.
    """

    wait_s: int | None
    since_ms: int
    is_clean: bool
    is_leaving: bool = False
    moving: int = 0
    window: OffsetWindow = field(default_factory=OffsetWindow)
    next_offset: int | None = None
    paused_until_ms: int | None = None
    resumed_ms: int | None = None
    gap: tuple[int, int] | None = None
    is_truncated: bool = False


class _Waiting(NamedTuple):
    """An entry of the heap: the Kafka record, and its decoded value."""

    record: MovingRecord
    delayed: Delayed


class DelayFlow:
    """The state of the tier partitions that this node owns.

    A node owns the same partition number in every tier, for example partition 3 of each. A `TierPartition` identifies
    one partition during one assignment.

    Args:
        routes: The destinations of the records.
        executed: Returns for each task ID whether the task is recorded as executed. Such a task, usually a cancelled
            one, is dropped.
        is_replaced: Returns whether another record of the task has replaced this one, which is then dropped. That
            happens when an operator runs a task early, and with each further submit of a debounced task.
    """

    def __init__(
        self,
        routes: Destinations,
        *,
        executed: Callable[[Sequence[int]], list[bool]],
        is_replaced: Callable[[RecordId], bool] = lambda _record: False,
        heap: DueHeap[_Waiting] | None = None,
    ) -> None:
        self._routes = routes
        self._executed = executed
        self._is_replaced = is_replaced
        self._heap: DueHeap[_Waiting] = DueHeap() if heap is None else heap
        self._partitions: dict[TierPartition, _Partition] = {}
        self.moving = 0  # the number of records that were sent and are not acknowledged yet

    @property
    def near(self) -> int:
        """The number of tasks that are nearly due, that is, in the heap."""
        return len(self._heap)

    def is_moving(self, number: int) -> bool:
        """Return whether a partition with this number has moves that Kafka has not acknowledged."""
        return any(
            each.moving for tier_partition, each in self._partitions.items() if tier_partition.partition == number
        )

    def next_ms(self) -> int | None:
        """Return when `tick` should be called next."""
        times = [each.paused_until_ms for each in self._partitions.values() if each.paused_until_ms is not None]
        if self._heap.next_ms is not None:
            times.append(self._heap.next_ms)
        return min(times, default=None)

    def assigned(
        self, tier_partition: TierPartition, wait_s: int | None, now_ms: int, *, is_clean: bool = False
    ) -> None:
        """Start tracking a partition that this node now owns.

        `wait_s` is the tier's wait, or None for `near`. `is_clean` says that the previous owner handed over gracefully.
        """
        self._partitions[tier_partition] = _Partition(wait_s, now_ms, is_clean)

    def leave(self, number: int) -> None:
        """Stop reading and firing the partitions with this number. Moves and runs in progress can still complete."""
        for tier_partition, partition in self._partitions.items():
            if tier_partition.partition == number:
                partition.is_leaving, partition.paused_until_ms, partition.resumed_ms = True, None, None
        self._heap.drop(lambda waiting: waiting.record.tier_partition.partition == number)

    def truncated(self, tier_partition: TierPartition, fresh: TierPartition, now_ms: int) -> None:
        """Handle a truncated log, in which new records reuse the offsets of lost ones.

        The new records are read under the new assignment `fresh`, so that their offsets are not confused with the old
        ones. Records that were already read under `tier_partition` still fire, even if Kafka has lost them.
        """
        former = self._partitions[tier_partition]
        former.is_truncated, former.paused_until_ms, former.resumed_ms = True, None, None
        self.assigned(fresh, former.wait_s, now_ms, is_clean=former.is_clean)
        self._partitions[fresh].is_leaving = former.is_leaving

    def revoked(self, tier_partition: TierPartition) -> None:
        """Forget a partition and its waiting tasks. The next owner reads them again."""
        # After a truncation, the same Kafka partition is present under more than one assignment.
        topic, number = tier_partition.topic, tier_partition.partition
        gone = [each for each in self._partitions if each.topic == topic and each.partition == number]
        for each in gone:
            del self._partitions[each]
        if gone:
            self._heap.drop(lambda waiting: waiting.record.tier_partition in gone)

    def read(self, tier_partition: TierPartition, batch: Sequence[TierRecord], now_ms: int) -> list[Instruction]:
        """Process records of one partition, in offset order."""
        partition = self._partitions.get(tier_partition)
        if partition is None or partition.is_leaving or partition.paused_until_ms is not None:
            return []  # records that arrive during a pause are read again later
        to_next_tier: list[tuple[MovingRecord, Delayed]] = []
        out: list[Instruction] = []
        for raw in batch:
            expected = partition.next_offset
            if expected is not None and raw.offset < expected:
                continue
            if expected is not None and raw.offset > expected and partition.gap != (expected, raw.offset):
                # This record may have been fetched before a seek, so seek back to avoid skipping others. If the same
                # gap appears again, the offsets really are missing and the record is accepted.
                partition.gap = expected, raw.offset
                out.append(Resume(tier_partition=tier_partition, offset=expected))
                break
            record = MovingRecord(tier_partition, raw.offset, raw.key or b"", raw.value or b"")
            delayed = _decoded(record)
            paused_until_ms = self._paused_until_ms(partition, raw, delayed, len(to_next_tier), now_ms)
            if paused_until_ms is not None:
                partition.next_offset = raw.offset  # this record is read again after the pause
                partition.paused_until_ms = paused_until_ms
                partition.resumed_ms = None
                out.append(Pause(tier_partition=tier_partition))
                break
            partition.window.deliver([raw.offset])
            partition.next_offset, partition.resumed_ms = raw.offset + 1, None
            if isinstance(delayed, RecordError):
                out.append(self._dead_letter(record, delayed))
            elif delayed.due_ms - now_ms >= NEAR_S * 1000:
                to_next_tier.append((record, delayed))
            else:
                out += self._add_to_heap(record, delayed)
        return [*out, *self._move_to_next_tier(to_next_tier, now_ms)]

    def tick(self, now_ms: int) -> list[Instruction]:
        """Fire the due tasks, and resume the partitions whose pause is over."""
        out = self._fire(self._heap.pop(now_ms, max(0, MOVES_MAX - self.moving)), now_ms)
        # Forget the truncated assignments whose offsets have all completed.
        for drained in [key for key, each in self._partitions.items() if each.is_truncated and not len(each.window)]:
            del self._partitions[drained]
        for tier_partition, partition in self._partitions.items():
            if partition.paused_until_ms is not None and partition.paused_until_ms <= now_ms:
                if self._has_capacity(partition, pending_moves=0):
                    partition.paused_until_ms, partition.resumed_ms = None, now_ms
                    assert partition.next_offset is not None
                    out.append(Resume(tier_partition=tier_partition, offset=partition.next_offset))
                else:
                    partition.paused_until_ms = now_ms + CAPACITY_POLL_MS
            elif partition.resumed_ms is not None and partition.resumed_ms + RESUME_REPEAT_MS <= now_ms:
                partition.resumed_ms = now_ms  # no record has arrived since the resume, so repeat the seek
                assert partition.next_offset is not None
                out.append(Resume(tier_partition=tier_partition, offset=partition.next_offset))
        return out

    def _fire(self, due: Sequence[_Waiting], now_ms: int) -> list[Instruction]:
        """Dispatch due tasks: run as many on this node as it accepts, and move the others to the task topic."""
        needed = self._still_needed([(waiting.record, waiting.delayed) for waiting in due])
        groups: dict[tuple[QueueId, bool], list[MovingRecord]] = {}
        for record, delayed in needed:
            partition = self._partitions[record.tier_partition]
            # A previous owner that died may have started the tasks that were due before this node took over.
            is_taken_over = not partition.is_clean and delayed.due_ms <= partition.since_ms + CLOCK_SKEW_MS
            group = self._routes.queue(delayed), is_taken_over
            groups.setdefault(group, []).append(record._replace(value=delayed.value))
        out: list[Instruction] = []
        for (queue, is_taken_over), records in groups.items():
            if self._routes.is_refused(queue.handler):
                out += self._postpone(queue, records, now_ms + 1000 * POSTPONE_S)
                continue
            local_count = self._routes.local_capacity(queue, len(records))
            if local_count:
                out.append(RunHere(queue=queue, records=records[:local_count], is_taken_over=is_taken_over))
            out += self.requeue(queue, records[local_count:])
        return out

    def _postpone(self, queue: QueueId, records: Sequence[MovingRecord], due_ms: int) -> list[Move]:
        topic = self._routes.tier(POSTPONE_S)
        return self._moves(
            (topic, record._replace(value=encode_delayed(Delayed(due_ms, queue.priority, record.value))))
            for record in records
        )

    def ran(self, records: Sequence[MovingRecord]) -> None:
        """Complete the offsets of tasks that have run on this node and are recorded as executed."""
        for record in records:
            self._complete(record)

    def requeue(self, queue: QueueId, records: Sequence[MovingRecord]) -> list[Move]:
        """Move due tasks to the task topic. Each record's value must already be unwrapped to `Delayed.value`."""
        header = header_of(queue)
        return self._moves((self._routes.tasks, record._replace(value=header + record.value)) for record in records)

    def moves_acked(self, records: Iterable[MovingRecord]) -> None:
        """Complete the offsets of moved records that Kafka has acknowledged."""
        for record in records:
            self._count_move(record, -1)
            self._complete(record)

    def is_wanted(self, record: MovingRecord) -> bool:
        """Return whether to retry a failed move, which is the case while this node owns the record's partition.

        Otherwise the move is abandoned, and this call subtracts it from `moving`.
        """
        if record.tier_partition in self._partitions:
            return True
        self.moving -= 1
        return False

    def to_commit(self) -> list[tuple[TierPartition, int]]:
        """Return the offsets that have advanced since the last call of `committed`."""
        return [
            (tier_partition, offset)
            for tier_partition, partition in self._partitions.items()
            if not partition.is_truncated and (offset := partition.window.to_commit()) is not None
        ]

    def committed(self, tier_partition: TierPartition, offset: int) -> None:
        """Record that the caller has passed this offset to the Kafka consumer for committing."""
        partition = self._partitions.get(tier_partition)
        if partition is not None:
            partition.window.committed = offset

    def _add_to_heap(self, record: MovingRecord, delayed: Delayed) -> list[Move]:
        """Put the task into the heap, or return a move to the dead-letter topic if the task is unreadable.

        The task is decoded only now, shortly before it is due. While it moves through the tiers, its format may be one
        that only an upgraded node can read, so it must not be dead-lettered there.
        """
        try:
            self._routes.queue(delayed)  # called only to check that the task can be decoded
        except RecordError as error:
            return [self._dead_letter(record, error)]
        self._heap.push(delayed.due_ms, _Waiting(record, delayed), len(record.value))
        return []

    def _paused_until_ms(
        self, partition: _Partition, raw: TierRecord, delayed: Delayed | RecordError, pending_moves: int, now_ms: int
    ) -> int | None:
        """Return until when to pause the partition, or None to process the record now.

        A record's wait starts at `placed_ms`, which comes from the clock of the node that wrote it. That clock may be
        ahead, so the pause never lasts beyond the task's due time.
        """
        if partition.wait_s is not None and not isinstance(delayed, RecordError):
            wait_ends_ms = min(tier_exit_ms(partition.wait_s, raw.placed_ms), delayed.due_ms)
            if wait_ends_ms > now_ms + MOVE_EARLY_MS:
                return wait_ends_ms
        return None if self._has_capacity(partition, pending_moves) else now_ms + CAPACITY_POLL_MS

    def _has_capacity(self, partition: _Partition, pending_moves: int) -> bool:
        return (
            not self._heap.is_full
            and self.moving + pending_moves < MOVES_MAX
            and len(partition.window) < OPEN_OFFSETS_MAX
        )

    def _move_to_next_tier(self, records: Sequence[tuple[MovingRecord, Delayed]], now_ms: int) -> list[Move]:
        needed = self._still_needed(records)
        return self._moves(
            (self._routes.tier(tier_s(delayed.due_ms - now_ms) or NEAR_S), record) for record, delayed in needed
        )

    def _still_needed(self, records: Sequence[tuple[MovingRecord, Delayed]]) -> list[tuple[MovingRecord, Delayed]]:
        """Return the tasks that are neither executed nor replaced, and complete the offsets of the others."""
        if not records:
            return []
        keys, needed = [decode_key(record.key) for record, _ in records], []
        for (record, delayed), key, is_executed in zip(records, keys, self._executed(keys), strict=True):
            if is_executed or self._is_replaced(record_id(key, delayed)):
                self._complete(record)
            else:
                needed.append((record, delayed))
        return needed

    def _moves(self, records: Iterable[tuple[str, MovingRecord]]) -> list[Move]:
        """Group (topic, record) pairs into one `Move` per topic, and count them as unacknowledged."""
        by_topic: dict[str, list[MovingRecord]] = {}
        for topic, record in records:
            self._count_move(record, 1)
            by_topic.setdefault(topic, []).append(record)
        return [Move(topic=topic, records=group) for topic, group in by_topic.items()]

    def _dead_letter(self, record: MovingRecord, error: RecordError) -> Move:
        """Return the move of an unreadable record to the dead-letter topic."""
        topic, value = self._routes.dead(str(error), record.value)
        self._count_move(record, 1)
        return Move(topic=topic, records=[record._replace(value=value)])

    def _count_move(self, record: MovingRecord, change: int) -> None:
        self.moving += change
        if (partition := self._partitions.get(record.tier_partition)) is not None:
            partition.moving += change

    def _complete(self, record: MovingRecord) -> None:
        partition = self._partitions.get(record.tier_partition)
        if partition is not None:
            partition.window.complete([record.offset])


def _decoded(record: MovingRecord) -> Delayed | RecordError:
    try:
        decode_key(record.key)
        return decode_delayed(record.value)
    except RecordError as error:
        return error
