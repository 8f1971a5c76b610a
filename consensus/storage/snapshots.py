"""Writes, reads and receives snapshot files, and keeps the newest two.

A snapshot is a copy of the ledger. A log entry is `(command, index, term)`.

A file `snapshot-<index>-<term>` has a header, sections, and finally the SHA-256 of all preceding bytes. A section is a
u64 length, u32 CRC32C, u16 name length, u16 version, the name and the data. The first section, `head`, has the last two
log entries and the members, and the others have the ledger's tables. The header names the node that wrote the file,
which is another node if the snapshot was received, and has the founding record (`founding.py`) and the term history.

A snapshot is written under a temporary name, flushed and renamed, and then the directory is flushed. If the newest one
is corrupt, the node uses the older one, to which the journal reaches back. If both are corrupt, it refuses to start.
Readers pin a file, so that a transfer can finish while newer snapshots are taken. Any thread may call the store.
"""

from __future__ import annotations

import hashlib
import re
import struct
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgpack
from crc32c import crc32c

from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.storage.disk import Disk, DiskFull, is_full
from quorate.consensus.storage.founding import Founding, founding_from
from quorate.consensus.storage.records import REJOIN_ADVICE, Damaged, FileKind, LogEntry, encode_header, read_header

KEPT = 2  # the older snapshot is the fallback if the newest is corrupt
WRITE_BYTES = 1 << 20  # per write; `TemporaryFile` flushes between writes
SECTION_VERSION = 1
HEADER_BYTES_MAX = 1 << 16
_SECTION = struct.Struct("<QIHH")
_CRC_COVERED = struct.Struct("<QHH")  # the fields of `_SECTION` other than the CRC itself
_DIGEST_BYTES = hashlib.sha256().digest_size
_HEAD = "head"
_NAME = re.compile(r"snapshot-(\d{20})-(\d{20})")
_TEMPORARY = re.compile(r"snapshot-(writing|receiving)-\d+\.tmp")

Read = Callable[[int, int], bytes]  # returns a part of a file, given its offset and its size
Install = Callable[[str, LogEntry], None]  # renames a temporary file, given its name and the snapshot's last entry
SYNC_EVERY_BYTES = 1 << 20  # one large flush at the end would delay the flushes of the Raft log


def is_snapshot(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotHead:
    """The last entry that a snapshot covers, the entry before it, and the group at that point.

    `term_starts` has the `(index, term)` of the first entry of each recent term. Versions before 0.8 store none.
    """

    last: LogEntry
    before: LogEntry
    members: tuple[str, ...]
    founding: Founding | None = None
    term_starts: tuple[tuple[int, int], ...] = ()

    @property
    def index(self) -> int:
        """The index of the last entry."""
        return self.last[1]


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """A decoded snapshot. `sections` has the name and data of each section after the head."""

    head: SnapshotHead
    sections: list[tuple[str, bytes]]

    def take_sections(self) -> Iterator[tuple[str, bytes]]:
        """Yield the sections and remove them, so that each can be freed once it is loaded."""
        self.sections.reverse()
        while self.sections:
            yield self.sections.pop()


class SnapshotStore:
    """The snapshots in one data directory. `damaged` has a message for each corrupt file that was found."""

    def __init__(self, disk: Disk, *, cluster: str, node: str) -> None:
        self.damaged: list[str] = []
        self._disk = disk
        self._cluster = cluster
        self._node = node
        self._lock = threading.Lock()
        self._files: set[str] = set()  # kept in memory, because listing the directory needs a free file descriptor
        self._corrupt: set[str] = set()
        self._pins: Counter[str] = Counter()
        self._temporary = 0  # a counter for the names of temporary files
        self._receiver: SnapshotReceiver | None = None
        self._verified: Snapshot | None = None  # what `newest_index` has read, until `newest` returns it
        for name in disk.names():
            if is_snapshot(name):
                self._files.add(name)
            elif _TEMPORARY.fullmatch(name):
                disk.remove(name)
        with self._lock:
            self._prune()

    def newest(self) -> Snapshot | None:
        """Return the newest intact snapshot, or `None` if there are no snapshots.

        Corrupt files are reported in `damaged`. If all are corrupt, raise `DataDirectoryError`.
        """
        with self._lock:
            verified, self._verified = self._verified, None
            if verified is not None:
                return verified
            for name in reversed(self._names()):
                try:
                    return read_snapshot(
                        partial(self._disk.read, name), self._disk.size_bytes(name), name, self._cluster
                    )
                except Damaged as damage:
                    self._corrupt.add(name)
                    self.damaged.append(f"{name} is damaged at byte {damage.offset} ({damage}).")
            if self._corrupt:
                raise DataDirectoryError(f"{' '.join(self.damaged)} There is no other snapshot: {REJOIN_ADVICE}")
            return None

    def newest_index(self) -> int | None:
        """Return the index of the snapshot that `newest` will return, without making that call read it again."""
        self._verified = self.newest()
        return None if self._verified is None else self._verified.head.index

    def older_index(self) -> int | None:
        """Return the older snapshot's index, to which the journal must reach back, or `None` with fewer than two."""
        with self._lock:
            names = self._names()
            return _index_and_term(names[-KEPT])[0] if len(names) >= KEPT else None

    def writer(self, head: SnapshotHead) -> SnapshotWriter:
        extra = (head.founding and head.founding.plain(), head.term_starts)
        header = encode_header(FileKind.SNAPSHOT, cluster=self._cluster, node=self._node, extra=extra)
        return SnapshotWriter(self._next_temporary("writing"), header, head, self._install)

    def newest_file(self) -> SnapshotFile | None:
        """Return the newest snapshot for sending. It is not deleted until the caller closes it.

        Return `None` if there is no snapshot, or if the process is out of file descriptors.
        """
        with self._lock:
            if not (names := self._names()):
                return None
            name = names[-1]
            try:
                size = self._disk.size_bytes(name)
                digest = self._disk.read(name, size - _DIGEST_BYTES, _DIGEST_BYTES)
            except OSError as error:
                if not is_full(error):  # `is_full` includes a lack of file descriptors
                    raise
                return None
            self._pins[name] += 1
        return SnapshotFile(self._disk, name, size, digest, self._unpin)

    def receiver(self, index: int, term: int, size_bytes: int, sha256: bytes) -> SnapshotReceiver:
        """Return the receiver in progress for this snapshot, or start a new one and abort any other."""
        wanted = (index, term, size_bytes, sha256)
        if self._receiver is None or self._receiver.wanted != wanted or self._receiver.ended:
            if self._receiver is not None:
                self._receiver.abort()
            file = self._next_temporary("receiving")
            self._receiver = SnapshotReceiver(self._disk, file, wanted, self._cluster, self._install)
        return self._receiver

    # -- internals

    def _names(self) -> list[str]:
        return sorted(self._files - self._corrupt)

    def _next_temporary(self, purpose: str) -> TemporaryFile:
        with self._lock:
            self._temporary += 1
            name = f"snapshot-{purpose}-{self._temporary}.tmp"
        return TemporaryFile(self._disk, name)

    def _install(self, temporary: str, last: LogEntry) -> None:
        """Give a complete snapshot its final name, and delete the corrupt and outdated ones."""
        _, index, term = last
        name = f"snapshot-{index:020d}-{term:020d}"
        with self._lock:
            self._verified = None
            self._disk.rename(temporary, name)
            self._files.add(name)
            self._corrupt.discard(name)
            self._disk.sync_directory()
            for corrupt in self._corrupt:
                self._disk.remove(corrupt)
            self._files -= self._corrupt
            self._corrupt.clear()
            self._prune()

    def _unpin(self, name: str) -> None:
        with self._lock:
            self._pins[name] -= 1
            self._prune()

    def _prune(self) -> None:
        """Delete all but the newest two snapshots, except those that are pinned. The caller holds the lock."""
        for name in self._names()[:-KEPT]:
            if self._pins[name] <= 0:
                del self._pins[name]
                self._disk.remove(name)
                self._files.remove(name)


class SnapshotWriter:
    """Writes a snapshot from one thread at a time. Any `OSError` removes the file, and later sections are ignored."""

    def __init__(self, file: TemporaryFile, header: bytes, head: SnapshotHead, install: Install) -> None:
        self._file = file
        self._head = head
        self._install = install
        self._hash = hashlib.sha256()
        self._append(header)
        body = bytes(msgpack.packb([list(head.last), list(head.before), list(head.members)]))
        self.write_section(_HEAD, body)

    def write_section(self, name: str, data: bytes) -> None:
        encoded = name.encode()
        checked = _CRC_COVERED.pack(len(data), len(encoded), SECTION_VERSION) + encoded
        checksum = crc32c(data, crc32c(checked))
        self._append(_SECTION.pack(len(data), checksum, len(encoded), SECTION_VERSION) + encoded)
        for start in range(0, len(data), WRITE_BYTES):
            self._append(data[start : start + WRITE_BYTES])

    def finish(self) -> None:
        """Complete and install the snapshot. If this raises `DiskFull` or another `OSError`, there is no snapshot."""
        if self._file.ended:
            raise ValueError("this snapshot was aborted")
        self._append(self._hash.digest())
        self._file.install(lambda name: self._install(name, self._head.last))

    def abort(self) -> None:
        self._file.remove()

    def _append(self, data: bytes) -> None:
        if not self._file.ended:
            self._hash.update(data)
            try:
                self._file.append(data)
            except OSError:
                self._file.remove()
                raise


class SnapshotFile:
    """A complete snapshot that is read in parts and kept until `close`.

    `sha256` is the digest in the file's last 32 bytes, which covers all bytes before them.
    """

    def __init__(self, disk: Disk, name: str, size_bytes: int, sha256: bytes, unpin: Callable[[str], None]) -> None:
        self.name = name
        self.index, self.term = _index_and_term(name)
        self.size_bytes = size_bytes
        self.sha256 = sha256
        self._disk = disk
        self._unpin = unpin
        self._closed = False

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return a part of the file, or empty bytes if the process is out of file descriptors."""
        try:
            return self._disk.read(self.name, offset, size_bytes)
        except OSError as error:
            if not is_full(error):  # `is_full` includes a lack of file descriptors
                raise
            return b""

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._unpin(self.name)


class SnapshotReceiver:
    """Receives a snapshot in chunks. `offset` counts the bytes received, and survives a reconnect but not a restart."""

    def __init__(
        self, disk: Disk, file: TemporaryFile, wanted: tuple[int, int, int, bytes], cluster: str, install: Install
    ) -> None:
        self._disk = disk
        self._file = file
        self.wanted = wanted  # index, term, size in bytes and SHA-256
        self._cluster = cluster
        self._install = install

    @property
    def offset(self) -> int:
        return self._file.size_bytes

    @property
    def ended(self) -> bool:
        return self._file.ended

    def write(self, offset: int, chunk: bytes) -> None:
        """Append a chunk. Ignore it unless it starts at `self.offset`, because it is a duplicate or follows a gap."""
        if offset != self.offset or self.ended:
            return
        _, _, size_bytes, _ = self.wanted
        if offset + len(chunk) > size_bytes:
            raise ValueError(f"received more than the announced {size_bytes} bytes of a snapshot")
        self._file.append(chunk)

    def finish(self, check: Callable[[SnapshotHead], None] = lambda _head: None) -> Snapshot:
        """Verify, flush and rename the snapshot. If it is not the announced one, delete it and raise `ValueError`.

        `check` may raise to keep the snapshot from replacing the stored ones.
        """
        index, term, size_bytes, sha256 = self.wanted
        try:
            read = partial(self._disk.read, self._file.name)
            is_whole = not self.ended and self._disk.size_bytes(self._file.name) == size_bytes >= _DIGEST_BYTES
            if not is_whole or read(size_bytes - _DIGEST_BYTES, _DIGEST_BYTES) != sha256:
                raise Damaged(0, "it does not match the announced snapshot")
            snapshot = read_snapshot(read, size_bytes, "the snapshot", self._cluster)
            if snapshot.head.last[1:] != (index, term):
                raise Damaged(0, f"it ends at entry {snapshot.head.index}, not {index}")
        except (ValueError, DataDirectoryError) as error:
            self._file.remove()
            raise ValueError(f"a received snapshot was discarded: {error}") from error
        except OSError as error:
            _raise_if_full(error)
            raise
        check(snapshot.head)
        self._file.install(lambda name: self._install(name, snapshot.head.last))
        return snapshot

    def abort(self) -> None:
        self._file.remove()


def decode_snapshot(data: bytes, name: str, cluster: str | None) -> Snapshot:
    """Like `read_snapshot`, for a file that is in memory."""
    return read_snapshot(lambda offset, size: data[offset : offset + size], len(data), name, cluster)


def read_snapshot(read: Read, size_bytes: int, name: str, cluster: str | None) -> Snapshot:
    """Decode and verify a snapshot, without a second copy in memory. If `cluster` is `None`, any cluster is accepted.

    Raise `Damaged` if it is corrupt, or `DataDirectoryError` for another cluster or a newer format.
    """
    start = read(0, min(size_bytes, HEADER_BYTES_MAX))
    header = read_header(start, FileKind.SNAPSHOT, name=name, cluster=cluster, node=None)
    end = size_bytes - _DIGEST_BYTES
    if end < header.size_bytes:
        raise Damaged(size_bytes, "the snapshot is truncated")
    sections: list[tuple[str, bytes]] = []
    offset, digest = header.size_bytes, hashlib.sha256(start[: header.size_bytes])
    while offset < end:
        section, offset = _read_section(read, offset, end, digest.update)
        sections.append(section)
    if digest.digest() != read(end, _DIGEST_BYTES):
        raise Damaged(end, "its SHA-256 does not match")
    if not sections or sections[0][0] != _HEAD:
        raise Damaged(header.size_bytes, "the first section is not the snapshot head")
    return Snapshot(head=_decode_head(msgpack.unpackb(sections[0][1]), header.extra), sections=sections[1:])


def _read_section(read: Read, offset: int, end: int, digest: Callable[[bytes], None]) -> tuple[tuple[str, bytes], int]:
    """Return the `(name, data)` of the section at `offset`, and the offset of the next section."""
    name_start = offset + _SECTION.size
    if name_start > end:
        raise Damaged(offset, "the snapshot is truncated")
    fields = read(offset, _SECTION.size)
    length, checksum, name_length, version = _SECTION.unpack(fields)
    stop = name_start + name_length + length
    if stop > end:
        raise Damaged(offset, "a section is truncated")
    data = read(name_start, name_length + length)
    if crc32c(data, crc32c(_CRC_COVERED.pack(length, name_length, version))) != checksum:
        raise Damaged(offset, "the checksum of a section does not match")
    if version > SECTION_VERSION:
        raise DataDirectoryError(f"a section of the snapshot has format {version}: run the newer version")
    digest(fields)
    digest(data)
    return (data[:name_length].decode(), data[name_length:]), stop


def _decode_head(value: Any, extra: tuple[Any, ...]) -> SnapshotHead:
    try:
        last, before, members = value
        return SnapshotHead(
            last=(last[0], last[1], last[2]),
            before=(before[0], before[1], before[2]),
            members=tuple(members),
            founding=founding_from(extra[0]) if extra else None,
            term_starts=tuple((int(index), int(term)) for index, term in extra[1]) if len(extra) > 1 else (),
        )
    except (TypeError, ValueError, IndexError, KeyError) as error:
        raise Damaged(0, "the snapshot head is invalid") from error


def _index_and_term(name: str) -> tuple[int, int]:
    match = _NAME.fullmatch(name)
    if match is None:
        raise ValueError(f"{name} is not a snapshot")
    return int(match[1]), int(match[2])


class TemporaryFile:
    """A snapshot file that is written under a temporary name, and then either renamed or removed.

    If the disk is full, `append` leaves the file as it was before the call.
    """

    def __init__(self, disk: Disk, name: str) -> None:
        self.name = name
        self.size_bytes = 0
        self.ended = False  # whether the file has been renamed or removed
        self._disk = disk
        self._unsynced_bytes = 0
        try:
            self._file = disk.create(name)
        except OSError as error:
            _raise_if_full(error)
            raise

    def append(self, data: bytes) -> None:
        try:
            self._file.write(data)
            self._unsynced_bytes += len(data)
            if self._unsynced_bytes >= SYNC_EVERY_BYTES:
                self._file.sync()
                self._unsynced_bytes = 0
        except OSError as error:
            if is_full(error):
                self._file.truncate(self.size_bytes)
            _raise_if_full(error)
            raise
        self.size_bytes += len(data)

    def install(self, rename: Callable[[str], None]) -> None:
        """Flush the file and pass its name to `rename`. On an error, the file is removed."""
        try:
            self._file.sync()
            self._file.close()
            rename(self.name)
        except OSError as error:
            self.remove()
            _raise_if_full(error)
            raise
        self.ended = True

    def remove(self) -> None:
        if not self.ended:
            self.ended = True
            self._file.close()
            with suppress(FileNotFoundError):  # `install` may have renamed it before it failed
                self._disk.remove(self.name)


def _raise_if_full(error: OSError) -> None:
    if is_full(error):
        raise DiskFull("a snapshot cannot be written", error) from error
