"""Tracks delayed tasks that are running on this node while their records are still in a delay topic.

When a short task becomes due, it runs directly from its delay tier. Its record is *open* until the run ends, and the
partition's offset cannot be committed past an open record. One slow task would thus hold up the commits for all
handlers in that partition.

The node therefore waits at most ten seconds for a run, and stops sooner if the partition is handed over to another
node. It then *gives up* waiting: the caller reserves the running task through Raft, so that no other node starts it,
and moves its record to the task topic.

The ten seconds are counted per *batch*: the tasks of one partition and one queue that started within `SHARED_S` of the
first of them.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from quorate.cluster.node.delays.delay_instructions import MovingRecord, TierPartition
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin, Source

SHARED_S = 5.0  # tasks that start within this time of a batch's first task share that batch
GIVEN_UP_AFTER_S = 10.0  # counted from the first task of the batch


@dataclass(slots=True)
class _Batch:
    """The open records of one batch. `since` is when its first task started."""

    tier_partition: TierPartition
    since: float
    open: dict[int, MovingRecord] = field(default_factory=dict)  # by offset
    is_given_up: bool = False


class DueRuns:
    """The open records by batch. Its length is the number of open records.

    A batch is identified by the `RecordOrigin` that `begin` creates for its records.

    Ownership is by *partition number*: the node that owns number 3 reads partition 3 of every tier.
    """

    def __init__(self) -> None:
        self._batches: dict[RecordOrigin, _Batch] = {}
        # The batch that further tasks of a queue and partition join
        self._newest: dict[tuple[QueueId, TierPartition], RecordOrigin] = {}
        self._batch_count = 0
        self._open = 0  # the number of open records in all batches

    def __len__(self) -> int:
        return self._open

    def numbers(self) -> set[int]:
        """Return the partition numbers that have open records."""
        return {origin.partition for origin, batch in self._batches.items() if batch.open}

    def begin(self, queue: QueueId, records: Sequence[MovingRecord], now: float) -> RecordOrigin:
        """Add the records of starting tasks, all from one partition, to a batch. Return the batch's origin."""
        tier_partition = records[0].tier_partition
        origin = self._newest.get((queue, tier_partition))
        if origin is None or now >= self._batches[origin].since + SHARED_S:
            self._batch_count += 1
            # The running count of batches makes the origin unique.
            origin = RecordOrigin(queue, tier_partition.topic, tier_partition.partition, self._batch_count, Source.TIER)
            self._newest[queue, tier_partition] = origin
            self._batches[origin] = _Batch(tier_partition, since=now)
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
        """Give up the batches that are too old or are being handed over, and return their origins.

        `leaving` has the partition numbers that are being handed over. Each batch is returned only once, and a batch
        without open records is forgotten instead.
        """
        origins = []
        for origin, batch in list(self._batches.items()):
            if now >= batch.since + GIVEN_UP_AFTER_S or origin.partition in leaving:
                if not batch.open:
                    self._forget(origin)
                elif not batch.is_given_up:
                    batch.is_given_up = True
                    origins.append(origin)
        return origins

    def given_up(self) -> list[tuple[RecordOrigin, MovingRecord]]:
        """Return the records that are still open in all batches given up so far, each with its batch's origin."""
        return [
            (origin, record)
            for origin, batch in self._batches.items()
            if batch.is_given_up
            for record in batch.open.values()
        ]

    def drop(self, number: int) -> list[RecordOrigin]:
        """Give up and forget all batches of a partition number that this node has lost.

        Return the origins of those that were not given up before, as `give_up` does.
        """
        # With `now` at minus infinity, no batch is too old, so only this partition's batches are given up.
        newly_given_up = self.give_up(now=float("-inf"), leaving=[number])
        for origin in [origin for origin in self._batches if origin.partition == number]:
            self._forget(origin)
        return newly_given_up

    def _forget(self, origin: RecordOrigin) -> None:
        batch = self._batches.pop(origin)
        self._open -= len(batch.open)
        if self._newest.get((origin.queue, batch.tier_partition)) == origin:
            del self._newest[origin.queue, batch.tier_partition]
