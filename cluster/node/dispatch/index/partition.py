"""Tracks the unfinished tasks of one Kafka partition that this node owns, and decides what to commit.

The node *scans* the partition from the committed offset to its end. Tasks finish in any order, so only the oldest
unfinished offset can be committed. If one task waits for long, the next owner would have to scan everything after it
again. To avoid that, the node regularly writes a checkpoint into the partition.

An unfinished record also keeps Kafka from deleting the finished records after it. If those take up too much space,
the sweep copies the unfinished tasks to the end of the partition, so that the committed offset can advance.
`finished_bytes` estimates that space from *samples*: pairs of an offset and the number of bytes scanned before it.

In names, *open* and *live* both mean unfinished.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from pyroaring import BitMap64

from quorate.cluster.node.dispatch.index.early_records import EarlyRecords
from quorate.cluster.node.dispatch.index.overflow import UnservedTenants
from quorate.cluster.node.dispatch.index.subqueue import Subqueue
from quorate.cluster.values.formats.checkpoint import Checkpoint, OpenOffsets
from quorate.cluster.values.log.log_events import Opened, Progress
from quorate.cluster.values.log.queues import OVERFLOW, QueueId

CHECKPOINT_EVERY_S = 2.0
CHECKPOINT_BYTES_PER_S = 50_000  # large checkpoints are written less often
CHECKPOINT_BYTES_PER_QUEUE = 100  # the estimated size of a queue's entry in a checkpoint, without its offsets
SAMPLE_BYTES_MIN = 64 << 10  # the smallest distance between two samples
SAMPLES = 1000  # about this many samples cover the log from the oldest unfinished record on


class Partition:
    """The state of one partition during one period of ownership.

    `Index` (`index.py`) updates `open`, `subqueues` and `changes` as tasks are scanned and finished.

    Attributes:
        open: All unfinished offsets below `position`.
        position: The offset after the last indexed record.
        early: The indexed records that the scan has not reached yet.
        end: The end of the log when the partition was opened.
        is_leaving: Whether the partition is being handed over to another node, so that no more of its tasks start.
        changes: How often `open` has been updated. A new checkpoint is written only if this number has grown.
        copied_ms: Maps the Kafka key of a copied task to the time at which its original record was stored. The sweep
            adds the entry, and `first_stored_ms` removes it when the scan reaches the copy.
        subqueues: The unfinished tasks by queue.
        is_clean: Whether the previous owner handed over gracefully.
    """

    def __init__(self, opened: Opened, now: float) -> None:
        self.id = opened.partition
        self.end = opened.end
        self.is_clean = opened.is_clean
        self.subqueues: dict[QueueId, Subqueue] = {}
        self.open = BitMap64()
        self.unserved = UnservedTenants()
        self.position = self._reported_offset = opened.start
        self.early = EarlyRecords(self.id, opened.checkpoint.position if opened.checkpoint else opened.start)
        self.is_leaving = False
        self.copied_ms: dict[bytes, int] = {}
        self.changes = self._checkpointed_changes = 0
        self._next_checkpoint_s = now + CHECKPOINT_EVERY_S  # when a checkpoint is next considered
        self._position_at_last_interval = opened.start  # the scan position when a checkpoint was last considered
        self._samples = deque([(opened.start, 0)])
        self._scanned_bytes = 0

    @property
    def oldest(self) -> int:
        """The oldest unfinished offset, or `position`."""
        return int(self.open.min()) if self.open else self.position

    def advance(self, position: int, size: int) -> None:
        """Record that the log has been read up to `position`, which took `size` more bytes."""
        self.position = max(self.position, position)
        self._scanned_bytes += size
        _, first_sample_bytes = self._samples[0]
        _, last_sample_bytes = self._samples[-1]
        step = max(SAMPLE_BYTES_MIN, (self._scanned_bytes - first_sample_bytes) // SAMPLES)
        if self._scanned_bytes - last_sample_bytes >= step:
            self._samples.append((self.position, self._scanned_bytes))

    def first_stored_ms(self, keys: Sequence[bytes], stored_ms: int) -> int:
        """Return the earliest time at which any of these newly scanned tasks was stored.

        `stored_ms` is when the scanned records were stored. If a record is a copy, the time of the original is popped
        from `copied_ms` and used instead, so that copying does not make a task look younger.
        """
        return min(self.copied_ms.pop(key, stored_ms) for key in keys) if self.copied_ms else stored_ms

    def live_bytes(self) -> int:
        """Estimate the size of the unfinished records."""
        return int(sum(len(subqueue.open) * subqueue.record_bytes for subqueue in self.subqueues.values()))

    def finished_bytes(self) -> int:
        """Estimate the size of the finished records that Kafka must keep because an older one is unfinished."""
        oldest, samples = self.oldest, self._samples
        self._trim_samples(oldest)
        # Interpolate between the two samples around `oldest` to get the bytes that were scanned before it.
        low_offset, low_bytes = samples[0]
        high_offset, high_bytes = samples[1] if len(samples) > 1 else self._last_sample()
        before_oldest = low_bytes + (high_bytes - low_bytes) * (oldest - low_offset) // max(1, high_offset - low_offset)
        return max(0, self._scanned_bytes - before_oldest - self.live_bytes())

    def progress(self, now: float, *, is_last: bool = False) -> Progress | None:
        """Return the offset and checkpoint to commit, and note them as reported. Return None if nothing has changed.

        A checkpoint is considered once per interval. It is included only if a task that was scanned before the interval
        began is still unfinished. Otherwise, the next owner would scan at most one interval's records again.

        Pass `is_last` for the final commit of a handover. A checkpoint is then considered immediately, and the result
        is never None.
        """
        oldest, checkpoint = self.oldest, None
        self._trim_samples(oldest)
        if is_last or now >= self._next_checkpoint_s:
            # A bound on the checkpoint's size sets the length of the next interval. Its offsets are stored in roaring
            # bitmaps, which take at most two bytes per member, and at most one bit per offset in the range.
            bitmap_bytes = min(2 * len(self.open), (self.position - oldest) // 8)
            size = bitmap_bytes + CHECKPOINT_BYTES_PER_QUEUE * len(self.subqueues)
            has_waited_an_interval = oldest < self._position_at_last_interval
            if has_waited_an_interval and self.changes != self._checkpointed_changes:
                checkpoint, self._checkpointed_changes = self._checkpoint(), self.changes
            self._next_checkpoint_s = now + max(CHECKPOINT_EVERY_S, size / CHECKPOINT_BYTES_PER_S)
            self._position_at_last_interval = self.position
        oldest = min(oldest, self.early.scanned)
        if oldest == self._reported_offset and checkpoint is None and not is_last:
            return None
        self._reported_offset = oldest
        return Progress(self.id, oldest, checkpoint, is_last)

    def _checkpoint(self) -> Checkpoint:
        """A checkpoint must name each task's tenant, so it ends before the first task in an overflow."""
        overflows = [subqueue for queue, subqueue in self.subqueues.items() if queue.tenant == OVERFLOW]
        position = min([self.early.scanned, *(subqueue.open.min() for subqueue in overflows)])
        queues = []
        for queue, subqueue in self.subqueues.items():
            offsets = subqueue.open.copy()
            offsets.remove_range(position, self.position)
            if offsets:
                offsets.run_optimize()
                queues.append(OpenOffsets(queue, subqueue.since_ms, round(subqueue.record_bytes), offsets))
        return Checkpoint(position, 0 if overflows else self.finished_bytes(), queues)

    def _last_sample(self) -> tuple[int, int]:
        return self.position, self._scanned_bytes

    def _trim_samples(self, oldest: int) -> None:
        while len(self._samples) > 1 and self._samples[1][0] <= oldest:
            self._samples.popleft()
