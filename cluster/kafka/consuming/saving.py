"""Decides what to commit for one partition, and when to write a checkpoint.

Tasks finish out of order, so the committed offset can stay far behind. A *checkpoint* spares the partition's next owner
from reading everything after that offset. It lists the offsets that are unfinished below some `position`, and is
written to the partition itself, in several records called *pieces*.

The node periodically reports a `Progress`: the oldest unfinished offset, and sometimes a new checkpoint. Each report is
saved in three steps:

1. Wait until the outcomes of the finished tasks are on disk in the Raft log. Writing them there is called a *flush*.
   Flushes are numbered, and a report's *ticket* is the number of the flush that it waits for (`flush_barrier.py`).
2. Commit the offset, and write the checkpoint.
3. Wait until this node's own consumer (the *scan*) has read all pieces back. Then commit again, with a `Pointer` to the
   checkpoint in the commit's metadata.

Step 3 cannot rely on the producer's acknowledgment. Kafka may have truncated the log just before the checkpoint was
written, and the checkpoint would then describe records that no longer exist.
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
from quorate.cluster.values.formats.commit_stamp import SERIAL_BITS, stamped_checkpoint_id, stamped_metadata
from quorate.cluster.values.formats.log_record import is_checkpoint
from quorate.cluster.values.log.log_events import Progress
from quorate.cluster.values.log.records import PartitionId

REPEAT_S = 1.0  # a commit that failed or was not answered is repeated after this
REFRESH_S = 120.0  # a commit is renewed this often, because Kafka expires the offsets of a group without members
HANDOVER_WITHIN_S = 3.0  # after this, the next owner may have to read some finished records again
UNSEEN_CHECKPOINTS_MAX = 8  # the oldest is forgotten


@dataclass(slots=True)
class _UnseenCheckpoint:
    """A checkpoint that was written, but not fully scanned yet. `offsets` locates its scanned pieces, by number."""

    position: int
    offsets: dict[int, int] = field(default_factory=dict)


class SavedProgress:
    """The progress of one partition while this node owns it. Any thread may call these methods.

    `opening` is the state of the partition in Kafka when this node took it over.

    Attributes:
        leader_epoch: The highest Kafka leader epoch that the scan has verified. It is committed with the offset.
        committed: The offset that Kafka has confirmed, if any.
    """

    def __init__(self, partition: PartitionId, opening: Opening) -> None:
        self._partition = partition
        self._stamp = opening.stamp
        self._lock = threading.Lock()
        self.leader_epoch = opening.leader_epoch
        self._offset = opening.start
        self._pointer = opening.pointer
        self.committed: int | None = None
        self._awaiting_flush: list[tuple[int, Progress]] = []  # with their tickets; at most two
        self._unseen_checkpoints: dict[int, _UnseenCheckpoint] = {}
        # `_sent` is the (offset, metadata) of the last commit. `_confirmed` gets that value when Kafka confirms it.
        self._sent: tuple[int, str] | None = None
        self._confirmed: tuple[int, str] | None = None
        self._sent_at = 0.0
        self._handover_deadline = math.inf  # set when the last progress before a change of owner arrives

    def add(self, progress: Progress, ticket: int, now: float) -> None:
        """Queue progress until the flush with the number `ticket` has succeeded."""
        with self._lock:
            # Newer progress replaces the second entry, but never the first. If the first kept getting later tickets, a
            # steady stream of progress would never be saved.
            if len(self._awaiting_flush) == 2:
                replaced = self._awaiting_flush.pop()[1]
                progress = progress._replace(checkpoint=progress.checkpoint or replaced.checkpoint)
            self._awaiting_flush.append((ticket, progress))
            if progress.is_last:
                self._handover_deadline = now + HANDOVER_WITHIN_S

    def take_flushed(self, flushes: FlushBarrier) -> list[bytes]:
        """Make the flushed progress ready to commit, and return the checkpoint records that the caller must write.

        Unlike the other methods, this one must not be called by two threads concurrently.
        """
        values: list[bytes] = []
        while (first := self._first_awaiting_flush()) is not None:
            ticket, progress = first
            if not flushes.is_over(ticket):
                break
            offset, checkpoint = progress.offset, progress.checkpoint
            checkpoint_id = stamped_checkpoint_id(self._stamp, secrets.randbits(SERIAL_BITS))
            is_useful = checkpoint is not None and checkpoint.position > offset
            if checkpoint is not None and is_useful:
                values += encode_checkpoint(checkpoint, checkpoint_id)
            with self._lock:
                del self._awaiting_flush[0]
                self._offset = offset
                if checkpoint is not None and is_useful:
                    self._unseen_checkpoints[checkpoint_id] = _UnseenCheckpoint(checkpoint.position)
                if len(self._unseen_checkpoints) > UNSEEN_CHECKPOINTS_MAX:
                    del self._unseen_checkpoints[next(iter(self._unseen_checkpoints))]
        return values

    def scanned(self, offsets: Sequence[int], values: Sequence[bytes]) -> None:
        """Look for the pieces of the checkpoints that are still unseen."""
        if self._unseen_checkpoints:
            with self._lock:
                for offset, value in zip(offsets, values, strict=True):
                    if is_checkpoint(value):
                        with contextlib.suppress(RecordError):
                            self._record_piece(offset, value)

    def write_failed(self) -> None:
        """Stop waiting for checkpoints. The previous one stays valid."""
        with self._lock:
            self._unseen_checkpoints.clear()

    def next_commit(self, now: float) -> TopicPartition | None:
        """Return the commit to send now, if any."""
        with self._lock:
            desired = self._desired_commit()
            resend_after_s = REFRESH_S if desired == self._confirmed else REPEAT_S
            if desired == self._sent and now < self._sent_at + resend_after_s:
                return None
            if self._sent != self._confirmed and now < self._sent_at + REPEAT_S:
                return None  # one commit at a time
            self._sent, self._sent_at, self._confirmed = desired, now, None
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
            return bool(self._awaiting_flush) or self._confirmed != self._desired_commit()

    def is_due(self, now: float) -> bool:
        """Return whether there is progress to save, or the commit has to be refreshed."""
        return self.is_busy or now >= self._sent_at + REFRESH_S

    def is_released(self, now: float) -> bool:
        """Return whether the next owner may take over: the last progress is saved, or saving it took too long."""
        with self._lock:
            is_saved = (
                not (self._awaiting_flush or self._unseen_checkpoints) and self._confirmed == self._desired_commit()
            )
            return now >= self._handover_deadline or (is_saved and self._handover_deadline < math.inf)

    def _first_awaiting_flush(self) -> tuple[int, Progress] | None:
        with self._lock:
            return next(iter(self._awaiting_flush), None)

    def _record_piece(self, offset: int, value: bytes) -> None:
        """Note a scanned piece. Once a checkpoint is complete, point to it, and stop waiting for it and older ones."""
        piece = decode_piece(value)
        if (pending := self._unseen_checkpoints.get(piece.id)) is not None:
            pending.offsets.setdefault(piece.number, offset)
            if len(pending.offsets) == piece.total:
                self._pointer = Pointer(piece.id, pending.position, min(pending.offsets.values()), offset + 1)
                oldest_first = list(self._unseen_checkpoints)
                for checkpoint_id in oldest_first[: oldest_first.index(piece.id) + 1]:
                    del self._unseen_checkpoints[checkpoint_id]

    def _desired_commit(self) -> tuple[int, str]:
        """Return the offset and metadata to commit. The checkpoint is named only while it is ahead of the offset.

        Such a checkpoint cannot have been deleted: its pieces lie at or above its position, and only records below the
        committed offset are deleted.
        """
        pointer = self._pointer
        if pointer is not None and pointer.position > self._offset:
            return self._offset, pointer.metadata
        return self._offset, stamped_metadata(self._stamp)
