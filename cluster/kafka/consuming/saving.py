"""Decides what to commit for one partition, and when to write a checkpoint.

A *checkpoint* is a list of a partition's unfinished offsets, stored in that partition so that its next owner need not
scan it all. It is written in several records, its *pieces*. A *mark* records a task as finished in the *ledger*, the
state that Raft replicates. The *scan* is this node's own reading of the partition.

New progress first waits until the ledger's marks are on disk (`flush_barrier.py`). Then its offset is committed and its
checkpoint written. The commit points to the checkpoint only after the scan has read all of its pieces back. The
producer's acknowledgment is not enough, because the log may have been truncated between the records that the checkpoint
describes and the checkpoint itself.
"""

from __future__ import annotations

import contextlib
import math
import secrets
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field

from confluent_kafka import TopicPartition

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.opening import Opening
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.checkpoint import Pointer, decode_piece, encode_checkpoint
from quorate.cluster.values.formats.log_record import is_checkpoint
from quorate.cluster.values.log.log_events import Progress
from quorate.cluster.values.log.records import PartitionId

REPEAT_S = 1.0  # for a commit that failed or was not answered
REFRESH_S = 120.0  # Kafka expires the offsets of a group without members
RELEASE_WITHIN_S = 3.0  # after this, the next owner may have to read some finished records again
UNSEEN_CHECKPOINTS_MAX = 8  # the oldest is forgotten


@dataclass(slots=True)
class _PendingCheckpoint:
    """A checkpoint that was sent to Kafka. `offsets` has those of the pieces that were scanned, by piece number."""

    position: int
    offsets: dict[int, int] = field(default_factory=dict)


class SavedProgress:
    """The progress of one partition while this node owns it. Any thread may call these methods.

    Attributes:
        leader_epoch: The highest epoch that the scan has verified.
        committed: The offset that Kafka has confirmed, if any.
    """

    def __init__(self, partition: PartitionId, opening: Opening) -> None:
        self._partition, self._lock = partition, threading.Lock()
        self.leader_epoch, self._offset, self._pointer = opening.leader_epoch, opening.start, opening.pointer
        self.committed: int | None = None
        self._flushing: list[tuple[int, Progress]] = []  # with their tickets; at most two
        self._pending: dict[int, _PendingCheckpoint] = {}
        # The offset and metadata of the last commit that was sent, and of that commit once Kafka has confirmed it.
        self._sent: tuple[int, str] | None = None
        self._confirmed: tuple[int, str] | None = None
        self._sent_s = 0.0
        self._release_s = math.inf  # the deadline of a handover, once its last progress has arrived

    def add(self, progress: Progress, ticket: int, now: float) -> None:
        """Queue progress until the ledger's flush with the number `ticket` has succeeded."""
        with self._lock:
            if len(self._flushing) == 2:  # the first keeps its ticket, so steady progress cannot postpone it forever
                replaced = self._flushing.pop()[1]
                progress = progress._replace(checkpoint=progress.checkpoint or replaced.checkpoint)
            self._flushing.append((ticket, progress))
            if progress.is_last:
                self._release_s = now + RELEASE_WITHIN_S

    def take_flushed(self, flushes: FlushBarrier) -> list[bytes]:
        """Accept the progress whose flush is over, and return the checkpoint records to write. For one thread."""
        values: list[bytes] = []
        while (first := self._first_flushing()) is not None and flushes.is_over(first[0]):
            _, progress = first
            offset, checkpoint, checkpoint_id = progress.offset, progress.checkpoint, secrets.randbits(63)
            is_useful = checkpoint is not None and checkpoint.position > offset
            if checkpoint is not None and is_useful:
                values += encode_checkpoint(checkpoint, checkpoint_id)
            with self._lock:
                del self._flushing[0]
                self._offset = offset
                if checkpoint is not None and is_useful:
                    self._pending[checkpoint_id] = _PendingCheckpoint(checkpoint.position)
                if len(self._pending) > UNSEEN_CHECKPOINTS_MAX:
                    del self._pending[next(iter(self._pending))]
        return values

    def scanned(self, offsets: Sequence[int], values: Sequence[bytes]) -> None:
        """Look for the pieces of the checkpoints that this assignment has written."""
        if self._pending:
            with self._lock:
                for offset, value in zip(offsets, values, strict=True):
                    if is_checkpoint(value):
                        with contextlib.suppress(RecordError):
                            self._record_piece(offset, value)

    def write_failed(self) -> None:
        """Stop waiting for checkpoints. The previous one stays valid."""
        with self._lock:
            self._pending.clear()

    def next_commit(self, now: float) -> TopicPartition | None:
        """Return the commit to send now, if any."""
        with self._lock:
            desired = self._desired_commit()
            if desired == self._sent and now < self._sent_s + (REFRESH_S if desired == self._confirmed else REPEAT_S):
                return None
            if self._sent != self._confirmed and now < self._sent_s + REPEAT_S:
                return None  # one commit at a time
            self._sent, self._sent_s, self._confirmed = desired, now, None
            return TopicPartition(*self._partition, *desired, self.leader_epoch)

    def confirm(self, offset: int, metadata: str) -> None:
        """Record that Kafka has acknowledged a commit."""
        with self._lock:
            if (offset, metadata) == self._sent:
                self._confirmed, self.committed = self._sent, offset

    @property
    def is_busy(self) -> bool:
        """Whether a flush or a commit is outstanding."""
        with self._lock:
            return bool(self._flushing) or self._confirmed != self._desired_commit()

    def is_due(self, now: float) -> bool:
        """Return whether there is progress to save, or the commit has to be refreshed."""
        return self.is_busy or now >= self._sent_s + REFRESH_S

    def is_released(self, now: float) -> bool:
        """Return whether the last progress has been saved, or has taken too long."""
        with self._lock:
            is_saved = not (self._flushing or self._pending) and self._confirmed == self._desired_commit()
            return now >= self._release_s or (is_saved and self._release_s < math.inf)

    def _first_flushing(self) -> tuple[int, Progress] | None:
        with self._lock:
            return next(iter(self._flushing), None)

    def _record_piece(self, offset: int, value: bytes) -> None:
        """Note a scanned piece. Once a checkpoint is complete, point to it, and stop waiting for it and older ones."""
        piece = decode_piece(value)
        if (pending := self._pending.get(piece.id)) is not None:
            pending.offsets.setdefault(piece.number, offset)
            if len(pending.offsets) == piece.total:
                self._pointer = Pointer(piece.id, pending.position, min(pending.offsets.values()), offset + 1)
                for older in list(self._pending)[: list(self._pending).index(piece.id) + 1]:
                    del self._pending[older]

    def _desired_commit(self) -> tuple[int, str]:
        """Return the offset and metadata to commit. The checkpoint is named only while it is ahead of the offset.

        Its records then still exist: they lie at or above its position, and only records below the offset are deleted.
        """
        pointer = self._pointer
        metadata = pointer.metadata if pointer is not None and pointer.position > self._offset else ""
        return self._offset, metadata
