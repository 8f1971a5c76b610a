"""Creates, validates and opens a node's data directory.

The directory holds the journal's segments, the snapshots, the two vote slots, and a *reserve* file that is deleted to
free space on a full disk.

The file `identity` is written last during the first start. Once it exists, the vote slots and the journal must exist
too. If one is missing, the node refuses to start instead of recreating it, and the error ends with the advice in
`REJOIN_ADVICE`. `identity` also stores the founding members, the sync mode, and the machine's boot ID at the last start.
The file `founding` has the group's founding record (`founding.py`), once the node knows that it is committed.

A node may lack data that it once acknowledged in two cases: its directory is new and may replace a lost one, or it uses
`--sync interval` and the boot ID has changed, so a power failure may have lost unflushed entries. Until it has caught
up, such a node must not help to elect a leader that lacks the data too (`Storage.must_catch_up`).
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Any

from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.storage.disk import DirectoryDisk, Disk, DiskFull, is_full
from quorate.consensus.storage.founding import Founding, founding_from
from quorate.consensus.storage.journal import SEGMENT_BYTES_MAX, Journal, SyncMode
from quorate.consensus.storage.records import (
    FORMAT_VERSION,
    REJOIN_ADVICE,
    Damaged,
    FileKind,
    decode_body,
    encode_body,
    encode_header,
    read_header,
)
from quorate.consensus.storage.reserve import Reserve
from quorate.consensus.storage.segments import create_segment, is_segment
from quorate.consensus.storage.snapshots import SnapshotStore, is_snapshot
from quorate.consensus.storage.votes import SLOT_NAMES, Vote, create_slots

if sys.platform != "win32":
    import fcntl

IDENTITY_NAME = "identity"
FOUNDING_NAME = "founding"
_NEW_SUFFIX = ".new"  # of a file that is about to replace one of those two
FIRST_START_NAME = "first-start"  # exists during the first start, so that a partial one can be cleaned up


@dataclass(frozen=True, slots=True, kw_only=True)
class _Identity:
    """The contents of the file `identity`."""

    founders: tuple[str, ...]
    sync: SyncMode
    boot_id: str
    must_catch_up: bool


class Storage:
    """An opened data directory. The methods flush their change, or raise `DiskFull` and may then be retried."""

    def __init__(
        self,
        journal: Journal,
        snapshots: SnapshotStore,
        founding: Founding | None,
        identity: _Identity,
        disk: Disk,
        reserve: Reserve,
        cluster: str,
        node: str,
    ) -> None:
        self.journal = journal
        self.snapshots = snapshots
        self.founding = founding
        self._identity = identity
        self._disk = disk
        self._reserve = reserve
        self._cluster = cluster
        self._node = node

    @property
    def founders(self) -> tuple[str, ...]:
        """The voters at the start of the log."""
        return self._identity.founders

    @property
    def must_catch_up(self) -> bool:
        """Whether this node may lack data that it acknowledged. This stays set across restarts until `caught_up`."""
        return self._identity.must_catch_up

    def caught_up(self) -> None:
        self._store(replace(self._identity, must_catch_up=False))

    def store_founders(self, founders: tuple[str, ...]) -> None:
        self._store(replace(self._identity, founders=founders))

    def store_founding(self, founding: Founding) -> None:
        data = encode_header(FileKind.FOUNDING, cluster=self._cluster, node=self._node) + encode_body(founding.plain())
        self._write(lambda: _replace_file(self._disk, FOUNDING_NAME, data))
        self.founding = founding

    def _store(self, identity: _Identity) -> None:
        if identity != self._identity:
            self._write(lambda: _write_identity(self._disk, identity, self._cluster, self._node))
            self._identity = identity

    def _write(self, write: Callable[[], None]) -> None:
        try:
            self._reserve.write_or_release(write)
        except OSError as error:
            if is_full(error):
                raise DiskFull("the data directory cannot be written", error) from error
            raise


def lock_directory(path: Path) -> IO[bytes]:
    """Create and lock a directory, or raise `DataDirectoryError`. Closing the returned file releases the lock."""
    if sys.platform == "win32":
        raise DataDirectoryError(f"data directory {path} cannot be locked on Windows: the key service needs Linux")
    try:
        path.mkdir(parents=True, exist_ok=True)
        lock = (path / "lock").open("ab")
    except OSError as error:
        raise DataDirectoryError(f"data directory {path} cannot be used: {error.strerror}") from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        lock.close()
        raise DataDirectoryError(f"data directory {path} is in use by another process") from error
    return lock


def shows_group(disk: Disk) -> bool:
    """Return whether the file names alone prove that this node has belonged to a group."""
    return any(name == FOUNDING_NAME or is_snapshot(name) for name in disk.names())


def open_storage(
    disk: Disk,
    *,
    cluster: str,
    node: str,
    founders: Sequence[str],
    sync: SyncMode,
    boot_id: str,
    segment_bytes_max: int = SEGMENT_BYTES_MAX,
) -> Storage:
    """Create the storage on the first start, or validate and repair it on later ones.

    `founders` is used only until the node has belonged to a group, so that a wrong list can be corrected by a restart.
    An unusable directory raises `DataDirectoryError`.
    """
    requested = _Identity(founders=tuple(founders), sync=sync, boot_id=boot_id, must_catch_up=True)
    try:
        return _open(disk, requested, cluster, node, segment_bytes_max)
    except DataDirectoryError as error:
        if isinstance(disk, DirectoryDisk):
            raise DataDirectoryError(f"data directory {disk}: {error}") from error
        raise
    except OSError as error:
        if is_full(error):
            raise DiskFull("the data directory cannot be opened", error) from error
        raise


def _open(disk: Disk, requested: _Identity, cluster: str, node: str, segment_bytes_max: int) -> Storage:
    names = set(disk.names())
    _refuse_old_layout(names)
    reserve = Reserve(disk)
    if IDENTITY_NAME not in names:
        _first_start(disk, names, requested, cluster, node)
    stored = _read_identity(disk, cluster, node)
    _refuse_missing(disk)
    founding = None
    if FOUNDING_NAME in names:
        founding = founding_from(_read_file(disk, FOUNDING_NAME, FileKind.FOUNDING, cluster, node))
    defers_flushes = SyncMode.INTERVAL in (requested.sync, stored.sync)
    must_catch_up = stored.must_catch_up or (defers_flushes and requested.boot_id != stored.boot_id)
    current = replace(stored, sync=requested.sync, boot_id=requested.boot_id, must_catch_up=must_catch_up)
    if current != stored:
        reserve.write_or_release(lambda: _write_identity(disk, current, cluster, node))
    for name in (IDENTITY_NAME + _NEW_SUFFIX, FOUNDING_NAME + _NEW_SUFFIX, FIRST_START_NAME):
        if name in disk.names():
            disk.remove(name)
    disk.sync_directory()  # also makes the renames of a killed process durable
    journal = Journal(disk, reserve, cluster=cluster, node=node, segment_bytes_max=segment_bytes_max)
    snapshots = SnapshotStore(disk, cluster=cluster, node=node)
    _refuse_gap(journal, snapshots)
    storage = Storage(journal, snapshots, founding, current, disk, reserve, cluster, node)
    has_entries = len(journal) > 1 or any(map(is_snapshot, names))  # every log starts with the same first entry
    if must_catch_up and founding is None and not has_entries:
        storage.store_founders(requested.founders)
    reserve.restore()
    return storage


def _first_start(disk: Disk, names: set[str], identity: _Identity, cluster: str, node: str) -> None:
    """Create the files of a new node, after removing any that an interrupted first start left behind."""
    existing = [name for name in names if name in (*SLOT_NAMES, FOUNDING_NAME) or is_segment(name) or is_snapshot(name)]
    if FIRST_START_NAME in names:
        for name in existing:
            disk.remove(name)
    elif existing:
        raise DataDirectoryError(
            f"the identity file is missing although {min(existing)} exists: restore it, or {REJOIN_ADVICE}"
        )
    else:
        disk.create(FIRST_START_NAME).close()
    disk.sync_directory()
    header = encode_header(FileKind.SEGMENT, cluster=cluster, node=node, extra=(1, 1))  # segment 1, from index 1
    create_slots(
        disk,
        Vote(term=0, voted_for=None, first_segment=1, last_segment=1, synced_bytes=len(header)),
        cluster=cluster,
        node=node,
    )
    _, _, segment_file = create_segment(disk, number=1, first_index=1, cluster=cluster, node=node)
    segment_file.close()
    Reserve(disk).write_or_release(lambda: _write_identity(disk, identity, cluster, node))


def _write_identity(disk: Disk, identity: _Identity, cluster: str, node: str) -> None:
    body = [list(identity.founders), identity.sync.value, identity.boot_id, identity.must_catch_up]
    _replace_file(disk, IDENTITY_NAME, encode_header(FileKind.IDENTITY, cluster=cluster, node=node) + encode_body(body))


def _read_identity(disk: Disk, cluster: str, node: str) -> _Identity:
    founders, sync, boot_id, must_catch_up = _read_file(disk, IDENTITY_NAME, FileKind.IDENTITY, cluster, node)
    return _Identity(founders=tuple(founders), sync=SyncMode(sync), boot_id=boot_id, must_catch_up=bool(must_catch_up))


def _replace_file(disk: Disk, name: str, data: bytes) -> None:
    """Create or replace a small file atomically, and flush it."""
    new_name = name + _NEW_SUFFIX
    if new_name in disk.names():
        disk.remove(new_name)
    with closing(disk.create(new_name)) as file:
        file.write(data)
        file.sync()
    disk.rename(new_name, name)
    disk.sync_directory()


def _read_file(disk: Disk, name: str, kind: FileKind, cluster: str, node: str) -> Any:
    """Return the value after a small file's header, or raise `DataDirectoryError`."""
    data = disk.read(name)
    try:
        return decode_body(data, read_header(data, kind, name=name, cluster=cluster, node=node).size_bytes)
    except Damaged as damage:
        raise DataDirectoryError(
            f"{name} is damaged at byte {damage.offset} ({damage}): restore it, or {REJOIN_ADVICE}"
        ) from damage


def _refuse_old_layout(names: set[str]) -> None:
    if names & {"journal", "vote"}:
        raise DataDirectoryError(
            f"the data directory has format 1, but this version reads format {FORMAT_VERSION}: stop all nodes and "
            f"start them with new directories, or, if the other nodes already use the new format, {REJOIN_ADVICE}"
        )


def _refuse_missing(disk: Disk) -> None:
    names = disk.names()
    for name in SLOT_NAMES:
        if name not in names:
            raise DataDirectoryError(f"{name} is missing: restore it, or {REJOIN_ADVICE}")
    if not any(is_segment(name) for name in names):
        raise DataDirectoryError(f"the journal is missing: restore its segments, or {REJOIN_ADVICE}")


def _refuse_gap(journal: Journal, snapshots: SnapshotStore) -> None:
    """Require the journal to continue from the newest readable snapshot, or to start at entry 1 if there is none."""
    newest = snapshots.newest_index()
    if len(journal) == 0:
        if newest is None and not journal.is_blank:
            raise DataDirectoryError(
                f"the journal was emptied for a snapshot that is missing: restore it, or {REJOIN_ADVICE}"
            )
        return
    _, first, _ = journal[0]
    snapshot_index = newest or 0
    if first > snapshot_index + 1:
        details = " ".join(snapshots.damaged) or "A snapshot is missing."
        raise DataDirectoryError(
            f"the journal begins at entry {first}, but the snapshots reach only to entry {snapshot_index}. "
            f"{details} Restore the snapshot, or {REJOIN_ADVICE}"
        )
