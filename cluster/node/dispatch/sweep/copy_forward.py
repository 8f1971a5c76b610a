"""Moves long-waiting tasks to the end of their partition, so that Kafka can delete the records before them.

One old task holds back the committed offset, so Kafka must keep all the finished records after it. When the finished
records take more space than the unfinished ones, the sweep *copies forward* all unfinished records of the partition.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.index.partition import Partition
from quorate.cluster.node.dispatch.index.subqueue import Subqueue
from quorate.cluster.node.dispatch.sweep.copies import Copies
from quorate.cluster.values.formats.envelope import keys_or_zeros
from quorate.cluster.values.formats.log_record import RecordGroup, header_of

# Thresholds for copying forward, as (bytes, seconds). For example, the first is reached when Kafka keeps over 16 MiB of
# finished records and some task has been unfinished for 10 s. Either threshold is enough.
COPY_AFTER = ((16 << 20, 10.0), (1 << 20, 300.0))


class CopyForward:
    """Decides when a partition is copied forward, and starts the copies. `is_busy` is `OutgoingLoans.is_busy`."""

    def __init__(self, index: Index, copies: Copies, is_busy: Callable[[int], bool], counters: Counter[str]) -> None:
        self._index = index
        self._copies = copies
        self._is_busy = is_busy
        self._counters = counters
        # By assignment, a past read position and its time, which show how long tasks have waited. For example,
        # (500, 12.0) means that any unfinished task below offset 500 has been waiting since time 12.0 or earlier.
        self._earlier_positions: dict[int, tuple[int, float]] = {}
        self._copied_busy: set[int] = set()  # the keys that were copied forward while they were busy

    def copy_below(self, partition: Partition, now: float) -> int:
        """Return the offset below which to copy tasks forward, or 0 if copying is not worthwhile yet.

        All tasks that have been read are copied, not only the old ones, so that they keep their order.
        """
        assignment = partition.id.assignment
        earlier_position, noted_at = self._earlier_positions.get(assignment, (0, now))
        # If even the oldest unfinished task was read after `noted_at`, no task is known to be old. Start timing again.
        if partition.oldest >= earlier_position:
            self._earlier_positions[assignment] = partition.position, now
            return 0
        waited_s = now - noted_at
        _, shortest_wait_s = COPY_AFTER[0]
        if waited_s < shortest_wait_s:
            return 0
        finished_bytes = partition.finished_bytes()
        if finished_bytes <= partition.live_bytes() or not any(
            finished_bytes > min_bytes and waited_s >= min_wait_s for min_bytes, min_wait_s in COPY_AFTER
        ):
            return 0
        return partition.position

    def copy(self, subqueue: Subqueue, group: RecordGroup) -> None:
        """Copy these records to the end of their partition."""
        origin = subqueue.origin
        values = [header_of(group.queue) + value for value in group.values]
        # Remember when the originals were stored, so that the tasks keep their age when the copies are read.
        partition = self._index.partitions[origin.assignment]
        partition.copied_ms |= dict.fromkeys(group.keys, subqueue.stored_ms(group.values[0]))
        self._counters["copied_forward"] += len(values)
        self._copies.start(origin, group.offsets, group.keys, values)
        self._copied_busy.update(filter(self._is_busy, keys_or_zeros(group.keys)))

    def busy_copies(self, keys: Sequence[int]) -> Iterable[int]:
        """Return those of the keys that were copied forward, and whose originals are still in flight or on loan.

        Their copies must be parked. They would pile up behind a long task, and count toward its tenant's limit.
        """
        return filter(self._is_busy, self._copied_busy.intersection(keys)) if self._copied_busy else ()

    def prune(self) -> None:
        """Forget the keys that are no longer busy, and the assignments that have ended."""
        partitions = self._index.partitions
        self._copied_busy = set(filter(self._is_busy, self._copied_busy))
        self._earlier_positions = {
            assignment: earlier for assignment, earlier in self._earlier_positions.items() if assignment in partitions
        }
