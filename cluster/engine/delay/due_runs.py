"""Tracks delayed tasks that are running on this node while their records are still in a delay tier.

A *delay tier* is a Kafka topic in which delayed tasks wait. A short task that becomes due runs directly from there. Its
record is *open* until the run ends, and the partition's offset cannot be committed past an open record. The partition
holds the tasks of all handlers, so one slow task must not keep its record open for long.

Open records are therefore timed, in batches. A *batch* has the tasks of one partition and one *queue* (the same
handler, priority and tenant) that started within a few seconds. Its ID is a `RecordOrigin`, named `origin` below.

After ten seconds, or when the partition is handed over to another node, a batch is *given up*, which means that the
tier stops waiting for its runs to end. The caller then claims the running tasks through Raft, so that no other node
starts them, and moves their records to the task topic.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from quorate.cluster.engine.delay.delay_instructions import MovingRecord, TierPartition
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin, Source

SHARED_S = 5.0  # how long after its first task a batch accepts further tasks
GIVEN_UP_AFTER_S = 10.0  # counted from the first task of the batch


@dataclass(slots=True)
class _Batch:
    """The open records of one batch. `since` is when its first task started."""

    tier_partition: TierPartition
    since: float
    open: dict[int, MovingRecord] = field(default_factory=dict)  # by offset
    is_given_up: bool = False


class DueRuns:
    """The open records by batch. Its length is the number of open records."""

    def __init__(self) -> None:
        self._batches: dict[RecordOrigin, _Batch] = {}
        # The batch that further tasks of a queue and partition join
        self._newest: dict[tuple[QueueId, TierPartition], RecordOrigin] = {}
        self._batch_count = self._open = 0

    def __len__(self) -> int:
        return self._open

    def numbers(self) -> set[int]:
        """Return the partition numbers that have open records."""
        return {origin.partition for origin, batch in self._batches.items() if batch.open}

    def begin(self, queue: QueueId, records: Sequence[MovingRecord], now: float) -> RecordOrigin:
        """Add the records of starting tasks to a batch, and return its ID. They must all be from one partition."""
        tier_partition = records[0].tier_partition
        origin = self._newest.get((queue, tier_partition))
        if origin is None or now >= self._batches[origin].since + SHARED_S:
            self._batch_count += 1
            # The running count of batches makes the ID unique.
            origin = RecordOrigin(queue, tier_partition.topic, tier_partition.partition, self._batch_count, Source.TIER)
            self._newest[queue, tier_partition], self._batches[origin] = origin, _Batch(tier_partition, now)
        self._batches[origin].open.update((record.offset, record) for record in records)
        self._open += len(records)
        return origin

    def end(self, origin: RecordOrigin, offsets: Sequence[int]) -> list[MovingRecord]:
        """Remove the open records at these offsets from the batch, and return them. Other offsets are ignored."""
        batch = self._batches.get(origin)
        ended = [] if batch is None else [batch.open.pop(offset) for offset in offsets if offset in batch.open]
        self._open -= len(ended)
        return ended

    def give_up(self, now: float, leaving: Collection[int] = ()) -> list[RecordOrigin]:
        """Give up the batches that are too old, or whose partition number is in `leaving` because of a handover.

        Return the IDs of the newly given-up batches. A batch without open records is forgotten instead.
        """
        given_up = []
        for origin, batch in list(self._batches.items()):
            if now >= batch.since + GIVEN_UP_AFTER_S or origin.partition in leaving:
                if not batch.open:
                    self._forget(origin)
                elif not batch.is_given_up:
                    batch.is_given_up = True
                    given_up.append(origin)
        return given_up

    def given_up(self) -> list[tuple[RecordOrigin, MovingRecord]]:
        """Return the open records of the batches that were given up."""
        return [
            (origin, record)
            for origin, batch in self._batches.items()
            if batch.is_given_up
            for record in batch.open.values()
        ]

    def drop(self, number: int) -> list[RecordOrigin]:
        """Give up and forget all batches of a partition number that this node has lost.

        Return the IDs of the newly given-up batches, as `give_up` does.
        """
        # With `now` at minus infinity, no batch is too old, so only this partition's batches are given up.
        given_up = self.give_up(now=float("-inf"), leaving=[number])
        for origin in [origin for origin in self._batches if origin.partition == number]:
            self._forget(origin)
        return given_up

    def _forget(self, origin: RecordOrigin) -> None:
        batch = self._batches.pop(origin)
        self._open -= len(batch.open)
        if self._newest.get((origin.queue, batch.tier_partition)) == origin:
            del self._newest[origin.queue, batch.tier_partition]
