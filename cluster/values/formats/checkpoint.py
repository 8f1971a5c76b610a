"""A checkpoint: the unfinished tasks of a partition, so that a new owner need not read its whole backlog again.

A partition's owner writes checkpoints into the partition itself, so they are truncated and deleted together with the
records that they describe. The metadata of the committed offset points to the latest one. A checkpoint only says that
certain offsets are finished, which stays true, so an outdated one is harmless.

Layout of each record: `QC`, a version byte, then msgpack `[id, piece, pieces, bytes]`. The bytes of all pieces form the
zlib-compressed msgpack array `[position, finished_bytes, [[queue, since_ms, record_bytes, offsets], ...]]`, where
`offsets` is a portable 64-bit roaring bitmap.
"""

from __future__ import annotations

import contextlib
import re
import zlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgpack
from msgspec.msgpack import Decoder
from pyroaring import BitMap64

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.log_record import CHECKPOINT_MAGIC, decode_queue
from quorate.cluster.values.formats.unpacking import decode_record
from quorate.cluster.values.log.queues import INDEX_BYTES_MAX, QueueId

HEAD = CHECKPOINT_MAGIC + b"\x01"
PIECE_BYTES = 500_000


class OpenOffsets(NamedTuple):
    """The offsets of the unfinished ("open") tasks of one queue.

    A queue groups the tasks that share a handler, priority and other options. `since_ms` is the wall-clock time since
    which the oldest has waited, and `record_bytes` is their mean size.
    """

    queue: QueueId
    since_ms: int
    record_bytes: int
    offsets: BitMap64


class Checkpoint(NamedTuple):
    """All tasks below `position` are finished, except for those in `queues`.

    `finished_bytes` estimates the size of the finished records that Kafka must keep because an older one is
    unfinished.
    """

    position: int
    finished_bytes: int
    queues: Sequence[OpenOffsets]


class Piece(NamedTuple):
    """One record of a checkpoint. `id` is a random number that all of its pieces share."""

    id: int
    number: int
    total: int
    data: bytes


_PIECE = Decoder(Piece)


class Pointer(NamedTuple):
    """Says that the pieces of the checkpoint with this ID and position are among the records in `[first, stop)`."""

    id: int
    position: int
    first: int
    stop: int

    @property
    def metadata(self) -> str:
        """The text that is committed with the offset."""
        return "checkpoint:" + ":".join(map(str, self))


def parse_pointer(metadata: str) -> Pointer | None:
    """Return the pointer in a commit's metadata, or None if it has none."""
    found = re.fullmatch("checkpoint" + 4 * ":([0-9]{1,19})", metadata)
    pointer = Pointer(*map(int, found.groups())) if found else None
    return pointer if pointer is not None and pointer.position <= pointer.first < pointer.stop else None


def encode_checkpoint(checkpoint: Checkpoint, checkpoint_id: int) -> list[bytes]:
    """Return the values of the records to write."""
    rows = [[one.queue, one.since_ms, one.record_bytes, one.offsets.serialize()] for one in checkpoint.queues]
    data = zlib.compress(msgpack.packb([checkpoint.position, checkpoint.finished_bytes, rows]), level=1)
    parts = [data[start : start + PIECE_BYTES] for start in range(0, len(data), PIECE_BYTES)]
    return [HEAD + msgpack.packb([checkpoint_id, number, len(parts), part]) for number, part in enumerate(parts)]


def decode_piece(value: bytes) -> Piece:
    """Decode one record of a checkpoint. Raises `RecordError` if it is damaged or has an unknown version."""
    if value.startswith(HEAD):
        piece = decode_record(_PIECE, value[len(HEAD) :], "the checkpoint record")
        if 0 <= piece.number < piece.total:
            return piece
    raise RecordError("the record is not a checkpoint of a known version")


def decode_checkpoint(pieces: Sequence[Piece]) -> Checkpoint:
    """Join all pieces of a checkpoint, each given once and in any order. Raises `RecordError`."""
    try:
        inflater = zlib.decompressobj()
        # Pieces sort by number. The limit on the decompressed size protects against damaged data.
        data = inflater.decompress(b"".join(piece.data for piece in sorted(pieces)), 2 * INDEX_BYTES_MAX)
        if not inflater.eof:
            raise ValueError("incomplete")
        position, finished_bytes, rows = msgpack.unpackb(data)
        queues = [
            OpenOffsets(decode_queue(queue), int(since_ms), int(size), BitMap64.deserialize(offsets))
            for queue, since_ms, size, offsets in rows
        ]
        return Checkpoint(int(position), int(finished_bytes), queues)
    except Exception as error:  # zlib, msgpack and pyroaring raise several unrelated classes
        raise RecordError(f"the checkpoint is damaged: {type(error).__name__}") from error


def find_checkpoint(pointer: Pointer, values: Iterable[bytes], start: int) -> Checkpoint:
    """Return the checkpoint that is among these records, without the offsets below `start`, which are finished.

    Raises:
        RecordError: The checkpoint is missing, incomplete or damaged.
    """
    pieces: dict[int, Piece] = {}
    for value in values:
        with contextlib.suppress(RecordError):
            if (piece := decode_piece(value)).id == pointer.id:
                pieces[piece.number] = piece
    if not pieces or any(piece.total != len(pieces) for piece in pieces.values()):
        raise RecordError("pieces of the checkpoint are missing")
    checkpoint = decode_checkpoint(list(pieces.values()))
    if checkpoint.position != pointer.position or any(
        one.offsets and one.offsets.max() >= pointer.position for one in checkpoint.queues
    ):
        raise RecordError("the checkpoint does not match its position")
    for one in checkpoint.queues:
        one.offsets.remove_range(0, start)
    return checkpoint._replace(queues=[one for one in checkpoint.queues if one.offsets])
