"""A snapshot file that is written under a temporary name, and then either renamed or removed."""

from __future__ import annotations

from collections.abc import Callable

from quorate.consensus.storage.disk import Disk, DiskFull, is_full

SYNC_EVERY_BYTES = 1 << 20  # one large flush at the end would delay the flushes of the Raft log


class TemporaryFile:
    """A file being written. If the disk is full, `append` leaves the file as it was before the call."""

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
            if self.name in self._disk.names():
                self._disk.remove(self.name)


def _raise_if_full(error: OSError) -> None:
    if is_full(error):
        raise DiskFull("a snapshot cannot be written", error) from error
