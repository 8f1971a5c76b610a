"""The formats of the files in a node's data directory, and the scan that validates the Raft log at startup.

Every file starts with a header: magic number, format version, header length, msgpack `[cluster, node, ...]`, zero
padding to a multiple of 8, and CRC32C. Future formats must keep this layout, so that a newer version is reported as
such and not as corruption.

The Raft log, or *journal*, is stored in append-only *segment* files. Their records are written in batches, with one
flush per batch. There are three kinds of record:

- An *entry* is one Raft log entry.
- A *cut* truncates the log from an index on.
- A *seal* is written directly after a flush, to show that the flush completed. Its index is the commit index that the
  node knew then, or 0 before version 0.8.

A record is 8-byte aligned: u32 length, u32 CRC32C, u64 index, u64 term, u64 offset of its batch, u8 kind, a constant
3-byte marker, and the payload. The CRC is seeded from the file's header and the record's offset, so a record from
another file, from another offset or inside a payload is never accepted.

Invalid bytes are either a torn write, which was never acknowledged and can be dropped, or corruption of flushed data.
Valid records after them do not settle this, because the pages of one batch can reach the disk in any order. But a batch
starts only after everything before it was flushed, and a seal starts a batch. The scan therefore searches the rest of
the file for markers. A valid record whose batch starts after the invalid bytes is *proof* that the file is corrupt.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import Enum
from typing import Any

import msgpack
from crc32c import crc32c

from quorate.consensus.errors import DataDirectoryError

FORMAT_VERSION = 2  # format 1 had the two files `journal` and `vote`, without headers
RECORD_BYTES_MAX = 1 << 24  # entries are below 64 KiB, so a length above this is corrupt
# The advice in error messages about a damaged directory.
REJOIN_ADVICE = "move the data directory away and restart the node, which then copies the ledger from the other nodes"

LogEntry = tuple[bytes, int, int]  # command, index, term, in pysyncobj's order

KIND_ENTRY, KIND_CUT, KIND_SEAL = 0, 1, 2
_MARKER = b"QJR"
_MARKER_NUMBER = int.from_bytes(_MARKER, "little")
_RECORD = struct.Struct("<IIQQQI")  # length, CRC, index, term, batch, and the kind with the marker
_CHECKED = struct.Struct("<QQQI")  # the fields of `_RECORD` that the CRC covers: all but the first 8 bytes
_LENGTH_AND_CRC = struct.Struct("<II")
_MARKER_OFFSET = _RECORD.size - len(_MARKER)
_PADDING = tuple(bytes(count) for count in range(8))
_HEADER = struct.Struct("<4sHH")  # magic number, format version and header length
_CRC = struct.Struct("<I")
_32_BITS = 0xFFFFFFFF


class FileKind(Enum):
    """The magic number at the start of each kind of file."""

    IDENTITY = b"QIDN"
    FOUNDING = b"QFND"
    SEGMENT = b"QJRN"
    VOTE = b"QVOT"
    SNAPSHOT = b"QSNP"


class Damaged(ValueError):
    """The data is corrupt. `offset` is the byte at which that was detected."""

    def __init__(self, offset: int, why: str) -> None:
        super().__init__(why)
        self.offset = offset


@dataclass(frozen=True, slots=True, kw_only=True)
class Header:
    """A decoded file header. `extra` has the fields after the cluster and the node."""

    size_bytes: int
    cluster: str
    node: str
    extra: tuple[Any, ...]
    seed: int  # the CRC seed for the journal records in this file


def encode_header(kind: FileKind, *, cluster: str, node: str, extra: tuple[Any, ...] = ()) -> bytes:
    body = bytes(msgpack.packb([cluster, node, *extra]))
    size = -(-(_HEADER.size + len(body) + _CRC.size) // 8) * 8  # rounded up to a multiple of 8
    data = (_HEADER.pack(kind.value, FORMAT_VERSION, size) + body).ljust(size - _CRC.size, b"\0")
    return data + _CRC.pack(crc32c(data))


def read_header(data: bytes, kind: FileKind, *, name: str, cluster: str | None, node: str | None) -> Header:
    """Decode and validate a file header. If `cluster` or `node` is `None`, any value is accepted.

    Raise `Damaged` if it is corrupt, or `DataDirectoryError` for a newer format, another cluster or another node.
    """
    if len(data) < _HEADER.size:
        raise Damaged(0, "the header is truncated")
    magic, version, size = _HEADER.unpack_from(data)
    if magic != kind.value or size > len(data) or size < _HEADER.size + _CRC.size:
        raise Damaged(0, "the header is missing")
    end = size - _CRC.size
    checksum = crc32c(data[:end])
    if _CRC.unpack_from(data, end)[0] != checksum:
        raise Damaged(0, "the checksum of its header does not match")
    if version > FORMAT_VERSION:
        raise DataDirectoryError(
            f"{name} has format {version}, but this version supports formats up to {FORMAT_VERSION}: run the newer "
            f"version, or {REJOIN_ADVICE}"
        )
    unpacker = msgpack.Unpacker()
    unpacker.feed(data[_HEADER.size : end])
    found_cluster, found_node, *extra = unpacker.unpack()
    if cluster is not None and found_cluster != cluster:
        raise DataDirectoryError(f"{name} belongs to cluster {found_cluster!r}, not {cluster!r}: use another directory")
    if node is not None and found_node != node:
        raise DataDirectoryError(f"{name} belongs to node {found_node}, not {node}: use another directory")
    return Header(size_bytes=size, cluster=found_cluster, node=found_node, extra=tuple(extra), seed=crc32c(data[:size]))


def encode_body(value: object) -> bytes:
    """Encode a small value of the identity or vote file with its length and checksum, which has no seed."""
    body = msgpack.packb(value)
    return _LENGTH_AND_CRC.pack(len(body), crc32c(body)) + bytes(body)


def decode_body(data: bytes, offset: int) -> Any:
    """Decode the value that `encode_body` encoded at `offset`, or raise `Damaged`."""
    start = offset + _LENGTH_AND_CRC.size
    if start > len(data):
        raise Damaged(offset, "the record is truncated")
    length, checksum = _LENGTH_AND_CRC.unpack_from(data, offset)
    body = data[start : start + length]
    if length == 0 or len(body) != length or crc32c(body) != checksum:
        raise Damaged(offset, "the checksum does not match")
    return msgpack.unpackb(body)


def record_size_bytes(payload_bytes: int) -> int:
    """Return the size of a record on disk, including its padding to a multiple of 8."""
    return (_RECORD.size + payload_bytes + 7) & ~7


def encode_record(kind: int, index: int, term: int, payload: bytes, *, batch: int, offset: int, seed: int) -> bytes:
    """Encode a journal record that will be written at `offset`, in the batch that starts at offset `batch`."""
    checked = _CHECKED.pack(index, term, batch, kind | _MARKER_NUMBER << 8) + payload
    checksum = crc32c(checked, (seed + offset) & _32_BITS)
    return _LENGTH_AND_CRC.pack(len(payload), checksum) + checked + _PADDING[-(_RECORD.size + len(payload)) & 7]


@dataclass(frozen=True, slots=True, kw_only=True)
class Scan:
    """The result of scanning one segment. Any bytes from `good_bytes` on are invalid."""

    good_bytes: int
    last_index: int  # the highest index of any entry, including truncated ones, or 0 if there is none
    sealed: bool  # whether the last valid record is a seal
    commit_index: int  # from the last seal, or 0 if there is none
    proof: int | None  # offset of a later record that proves the invalid bytes were flushed and so are corrupt


def scan(data: bytes, header: Header, entries: list[LogEntry]) -> Scan:
    """Replay a segment's records onto `entries`. Raise `Damaged` if valid records contradict each other.

    The loop avoids function calls and takes about a microsecond per record, so that 64 MiB of small entries are read in
    well under a second.
    """
    offset, size, seed = header.size_bytes, len(data), header.seed
    last_index, commit_index, kind = 0, 0, KIND_ENTRY
    unpack, header_bytes, view, append = _RECORD.unpack_from, _RECORD.size, memoryview(data), entries.append
    # The index that the next entry must have. An entry is `(command, index, term)`.
    expected = entries[-1][1] + 1 if entries else None
    while offset + header_bytes <= size:
        length, checksum, index, term, _, marker_and_kind = unpack(data, offset)
        start = offset + header_bytes
        end = start + length
        next_record = (end + 7) & -8  # rounded up to a multiple of 8
        if marker_and_kind >> 8 != _MARKER_NUMBER or length > RECORD_BYTES_MAX or next_record > size:
            break
        if crc32c(view[offset + 8 : end], (seed + offset) & _32_BITS) != checksum:
            break
        kind = marker_and_kind & 0xFF
        if kind == KIND_ENTRY:
            if index != expected and expected is not None:
                raise Damaged(offset, f"entry {index} follows entry {expected - 1}")
            append((data[start:end], index, term))
            expected = index + 1
            if index > last_index:
                last_index = index
        elif kind == KIND_CUT:
            if entries:
                _, first_index, _ = entries[0]
                del entries[max(0, index - first_index) :]
            expected = entries[-1][1] + 1 if entries else None
        elif kind == KIND_SEAL:
            commit_index = index
        else:
            raise Damaged(offset, f"its record has the unknown kind {kind}")
        offset = next_record
    proof = _find_later_batch(data, offset, seed) if offset < size else None
    return Scan(
        good_bytes=offset, last_index=last_index, sealed=kind == KIND_SEAL, commit_index=commit_index, proof=proof
    )


def _find_later_batch(data: bytes, invalid_at: int, seed: int) -> int | None:
    """Return the offset of a valid record whose batch started after offset `invalid_at`, if there is one."""
    view = memoryview(data)
    found = data.find(_MARKER, invalid_at)
    while found >= 0:
        offset = found - _MARKER_OFFSET
        if offset >= invalid_at and offset % 8 == 0:
            length, checksum, _, _, batch, _ = _RECORD.unpack_from(data, offset)
            end = offset + _RECORD.size + length
            plausible = invalid_at < batch and length <= RECORD_BYTES_MAX and end <= len(data)
            if plausible and crc32c(view[offset + 8 : end], (seed + offset) & _32_BITS) == checksum:
                return offset
        found = data.find(_MARKER, found + 1)
    return None
