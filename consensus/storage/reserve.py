"""A placeholder file that is deleted on a full disk, to free the space that a start or a vote needs.

A Raft node must write a few small files to start or to vote, even when its log has filled the disk.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

from quorate.consensus.storage.disk import Disk, is_full

RESERVE_NAME = "reserve"
RESERVE_BYTES = 1 << 20  # ample for an identity, two vote slots and a segment header, at any block size
_CALLS_BETWEEN_TRIES = 256  # avoids writing a whole MiB on every sync while the disk stays nearly full


class Reserve:
    """The placeholder file of one data directory. The journal calls `restore` after every flush."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._present = RESERVE_NAME in disk.names() and disk.size_bytes(RESERVE_NAME) == RESERVE_BYTES
        self._calls_until_retry = 0

    def write_or_release(self, write: Callable[[], None]) -> None:
        """Call `write`. If the disk is full, release the reserve and call it once more."""
        try:
            write()
        except OSError as error:
            if not is_full(error) or not self.release():
                raise
            write()

    def release(self) -> bool:
        """Delete the file to free its space. Return false if it was already gone."""
        if not self._present:
            return False
        self._present = False
        self._disk.remove(RESERVE_NAME)
        self._disk.sync_directory()
        return True

    def restore(self) -> None:
        """Recreate the file if it is missing and there is space. Errors other than a full disk raise `OSError`."""
        if self._present:
            return
        if self._calls_until_retry > 0:
            self._calls_until_retry -= 1
            return
        if RESERVE_NAME in self._disk.names():
            self._disk.remove(RESERVE_NAME)
        try:
            with closing(self._disk.create(RESERVE_NAME)) as file:
                file.write(bytes(RESERVE_BYTES))
                file.sync()
            self._disk.sync_directory()
        except OSError as error:
            if not is_full(error):
                raise
            self._calls_until_retry = _CALLS_BETWEEN_TRIES
            if RESERVE_NAME in self._disk.names():
                self._disk.remove(RESERVE_NAME)
            return
        self._present = True
