"""Reads, saves and restores a ledger without a running node.

This module is for recovery after a quorum of the disks is lost. Raft cannot recover from that, because the surviving
node may lack calls that had succeeded. An operator must decide to restore, and every entry in the survivor's log then
counts as committed.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import secrets
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Protocol

from quorate.consensus import arguments
from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.ledger.bindings import Binding
from quorate.consensus.ledger.blocks import SAFE_KEYS_END, first_key_at
from quorate.consensus.ledger.commands import Entry, decode_entry
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.table import Table
from quorate.consensus.raft.recovery import load_membership_history, reconcile_journal
from quorate.consensus.replica.replica import ledger_entry
from quorate.consensus.storage.directory import IDENTITY_NAME, Storage, lock_directory, open_storage
from quorate.consensus.storage.disk import DirectoryDisk
from quorate.consensus.storage.founding import Founding
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.storage.records import Damaged, FileKind, LogEntry, read_header
from quorate.consensus.storage.segments import is_segment
from quorate.consensus.storage.snapshots import SnapshotHead, SnapshotStore, decode_snapshot, is_snapshot
from quorate.consensus.storage.votes import SLOT_NAMES

COPY_ATTEMPTS = 10  # a running node may delete files while its directory is being copied
RECENT_ENTRIES = 1000  # how many of the last log entries are searched for the latest time


class LedgerSource(Protocol):
    """The files of a ledger directory, which may be on another machine. `str()` names the source in error messages."""

    def names(self) -> Sequence[str]:
        """Return the names of the files that the directory has now."""

    def copy(self, name: str, target: Path) -> None:
        """Copy one file.

        Args:
            name: The name of the file in the directory.
            target: The local file to write.

        Raises:
            FileNotFoundError: The file does not exist, or was deleted during the copy.
        """


def is_ledger_file(name: str) -> bool:
    """Return whether `StoredLedger` needs a file of a ledger directory. This is never true for a path.

    Args:
        name: The name of the file.
    """
    return name in (IDENTITY_NAME, *SLOT_NAMES) or is_snapshot(name) or is_segment(name)


class StoredLedger:
    """An offline copy of a ledger, for inspection, backup, and recovery after a quorum of the disks is lost.

    Every entry in the source's log counts as committed. Changes that only the lost members had are missing.

    Args:
        path: A node's data directory, which may be in use, a file written by `save`, or a `LedgerSource`.
        tables: The ledger's custom tables, as for `KeyService`. The stored state is loaded into them.

    Attributes:
        cluster: The name of the group.
        node: The address of the node that the copy came from.
        members: The addresses of the voting members.
        time_ms: The time of the latest command, in milliseconds since the Unix epoch, or 0 if unknown.

    Raises:
        DataDirectoryError: The source is unreadable, damaged, empty, or has an unsupported format.
    """

    def __init__(self, path: Path | LedgerSource, tables: Sequence[Table] = ()) -> None:
        self._ledger = LedgerMachine(tables)
        self.time_ms = 0  # wall-clock time of the latest command, or 0 if unknown
        self.cluster = ""
        self.node = ""
        self.members = tuple[str, ...]()
        self._last: LogEntry  # the last log entry, as (command, index, term)
        self._before: LogEntry  # the entry before it, which a snapshot also stores
        try:
            if not isinstance(path, Path):
                self._read_directory(path)
            elif path.is_dir():
                self._read_directory(_LocalDirectory(path))
            else:
                self._read_file(path)
        except OSError as error:
            raise DataDirectoryError(f"{error.filename or path} cannot be read: {error.strerror}") from None
        except Damaged as damage:
            raise DataDirectoryError(f"{path} is damaged at byte {damage.offset}: {damage}") from None
        except ValueError as error:  # written by another version
            raise DataDirectoryError(f"{path} cannot be read: {error}") from None

    @property
    def index(self) -> int:
        """The index of the last log entry. Among copies of one ledger, the highest index is the most complete."""
        _, index, _ = self._last
        return index

    @property
    def executed_count(self) -> int:
        """The number of executed keys."""
        return len(self._ledger.executed)

    @property
    def high_water(self) -> int:
        """The lowest key that has not been reserved."""
        return self._ledger.blocks.next_key

    def reserved_keys(self) -> range:
        """Return the keys that have been reserved or skipped. For internal use."""
        return self._ledger.skips.reserved()

    @property
    def bindings_count(self) -> int:
        """The number of stored unique values."""
        return len(self._ledger.bindings)

    def is_executed(self, key: int) -> bool:
        """Return whether a key has been executed.

        Args:
            key: The key to look up.
        """
        return key in self._ledger.executed

    def binding(self, value: str) -> Binding | None:
        """Return the binding of a unique value, if the ledger has one."""
        return self._ledger.bindings.get(value)

    def unbind(self, value: str) -> None:
        """Remove the binding of a unique value from this copy, even if its key has not been executed.

        Args:
            value: The unique value.
        """
        self._ledger.bindings.forget(value)

    def save(self, path: Path) -> None:
        """Write the ledger atomically to a single file with checksums.

        Args:
            path: The file to create or replace.

        Raises:
            OSError: The file cannot be written.
        """
        with tempfile.TemporaryDirectory(prefix=f".{path.name}-", dir=path.parent) as folder:
            self._write(SnapshotStore(DirectoryDisk(Path(folder)), cluster=self.cluster, node=self.node), self.members)
            [written] = Path(folder).iterdir()
            written.replace(path)

    def begin_anew(self, directory: Path, node: str, *, first_key: int | None = None) -> Path | None:
        """Create a data directory from this copy, for a new group with a single member.

        The group gets a new identity, so it ignores nodes that still have the old group's data.

        The old group may have issued keys after this copy was made, so the new one skips ahead. By default, its first
        key is derived from the wall clock and grows by two million per second, so every restore gets other keys.

        Args:
            directory: The new data directory. An existing directory is renamed first.
            node: The `host:port` of the only member.
            first_key: The first key to issue, if you know one above all that were ever issued.

        Returns:
            The new path of the existing directory, or `None` if there was none.

        Raises:
            DataDirectoryError: A running node uses the directory.
            InvalidArgument: The first key is below `high_water`, or not below 2^53.
            OSError: The directory cannot be written.
        """
        if first_key is None:
            first_key = first_key_at(time.time(), self.high_water)
        arguments.bounded("first_key", first_key, self.high_water, SAFE_KEYS_END - 1)
        moved = _move_away(directory) if directory.exists() else None
        directory.mkdir(parents=True)
        self._ledger.members.voters = (node,)
        self._ledger.blocks.next_key = first_key
        with self._open_storage(directory, node, founders=(node,)) as storage:
            self._write(storage.snapshots, (node,))
            storage.store_founding(Founding(secrets.token_hex(8), (node,)))
            _, _, last_term = self._last
            storage.journal.setCurrentTerm(last_term, None)  # the next leader's term must exceed all in the log
        return moved

    @contextlib.contextmanager
    def _open_storage(self, directory: Path, node: str, founders: tuple[str, ...]) -> Iterator[Storage]:
        disk = DirectoryDisk(directory)
        storage = open_storage(
            disk, cluster=self.cluster, node=node, founders=founders, sync=SyncMode.ALWAYS, boot_id=""
        )
        try:
            yield storage
        finally:
            storage.journal._destroy()

    def _write(self, store: SnapshotStore, members: tuple[str, ...]) -> None:
        """Write the ledger to `store` as a snapshot with these members."""
        writer = store.writer(SnapshotHead(last=self._last, before=self._before, members=members))
        for section in self._ledger.freeze():
            writer.write_section(*section)
        writer.finish()

    def _read_file(self, path: Path) -> None:
        data = path.read_bytes()
        header = read_header(data, FileKind.SNAPSHOT, name=str(path), cluster=None, node=None)
        snapshot = decode_snapshot(data, str(path), None)
        del data
        self.cluster, self.node, self.members = header.cluster, header.node, snapshot.head.members
        self._ledger.load(snapshot.take_sections())
        self._before, self._last = snapshot.head.before, snapshot.head.last
        self._advance_time([self._before, self._last])

    def _read_directory(self, path: LedgerSource) -> None:
        """Load the newest snapshot and replay the log, from a copy, because opening a directory may repair it."""
        with _temporary_directory() as copied:
            _copy(path, copied)
            header = read_header(
                (copied / IDENTITY_NAME).read_bytes(), FileKind.IDENTITY, name=str(path), cluster=None, node=None
            )
            self.cluster, self.node = header.cluster, header.node
            with self._open_storage(copied, self.node, founders=()) as storage:
                start = storage.snapshots.newest()
                reconcile_journal(storage.journal, start)
                if start is not None:
                    self._ledger.load(start.take_sections())
                applied = 0 if start is None else start.head.index
                entries = storage.journal[:]
                if len(entries) < 2:
                    raise DataDirectoryError(f"{path} holds no ledger yet: its node has never had a leader")
                for command, index, term in entries:
                    if index > applied and (data := ledger_entry(command)) is not None:
                        self._ledger.apply(data, term)
                self.members = load_membership_history(storage.journal, storage.founders, start).current
                self._before, self._last = entries[-2:]
                self._advance_time(entries[-RECENT_ENTRIES:])

    def _advance_time(self, entries: Sequence[LogEntry]) -> None:
        """Advance `time_ms` to the latest time in any of the entries, since the proposers' clocks may disagree."""
        for command, _, _ in entries:
            if (data := ledger_entry(command)) is not None:
                with contextlib.suppress(ValueError):
                    entry: Entry = decode_entry(data)
                    self.time_ms = max(self.time_ms, entry.time_ms)


def _move_away(directory: Path) -> Path:
    lock_directory(directory).close()
    name = f"{directory.name}.before-{time.strftime('%Y%m%d-%H%M%S')}"
    paths = (directory.with_name(f"{name}-{number}" if number else name) for number in itertools.count())
    moved = next(path for path in paths if not path.exists())
    directory.rename(moved)
    return moved


@contextlib.contextmanager
def _temporary_directory() -> Iterator[Path]:
    """Provide a directory for a copy of the ledger. Raises `DataDirectoryError` if there is none, or it fills up."""
    advice = "set TMPDIR to a writable directory with space for a copy of the ledger"
    try:
        temporary = tempfile.TemporaryDirectory(prefix="quorate-ledger-")
    except OSError as error:
        raise DataDirectoryError(f"no temporary directory can be created ({error.strerror}): {advice}") from None
    with temporary as folder:
        try:
            yield Path(folder)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise DataDirectoryError(f"the temporary directory {folder} is full: {advice}") from None
            raise


class _LocalDirectory:
    """The `LedgerSource` of a directory on this machine."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __str__(self) -> str:
        return str(self._path)

    def names(self) -> Sequence[str]:
        return os.listdir(self._path)

    def copy(self, name: str, target: Path) -> None:
        shutil.copyfile(self._path / name, target)


def _copy(source: LedgerSource, target: Path) -> None:
    """Copy the snapshots, then the votes, then the segments, so that each part covers what the earlier ones need."""
    for attempt in range(COPY_ATTEMPTS):
        try:
            for name in (*filter(is_snapshot, source.names()), IDENTITY_NAME, *SLOT_NAMES):
                source.copy(name, target / name)
            for name in sorted(filter(is_segment, source.names())):
                source.copy(name, target / name)
            return
        except FileNotFoundError:
            if attempt == COPY_ATTEMPTS - 1 or IDENTITY_NAME not in source.names():
                raise
            for name in os.listdir(target):
                (target / name).unlink()
