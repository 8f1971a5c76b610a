"""The `Disk` interface to a directory of files, and its real implementation.

All of `storage/` reads and writes through `Disk`, so that the simulation can lose unflushed data, tear a write, fill
the disk or make it fail. `DirectoryDisk` uses plain writes, `fdatasync`, `rename`, and `fsync` of the directory.

Only a lack of space or of file descriptors may be retried. Callers recognize those errors with `is_full`, and raise
`DiskFull`. After any other write error, such as `EIO`, the state of the file is unknown, and `DiskFailed` is raised.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

_FULL = {errno.ENOSPC, errno.EDQUOT}
_NO_DESCRIPTOR = {errno.EMFILE, errno.ENFILE}


class DiskFull(OSError):
    """There is no disk space, quota or file descriptor for a write. Nothing was lost, and the call may be retried."""

    def __init__(self, context: str, cause: OSError) -> None:
        problem, remedy = "the disk is full", "free some disk space"
        if cause.errno in _NO_DESCRIPTOR:
            problem, remedy = "this process cannot open any more files", "raise the limit of open files"
        super().__init__(cause.errno, f"{problem}: {context}; {remedy} and the node will continue")


class DiskFailed(OSError):
    """A file could not be written, for a reason other than a full disk."""

    def __init__(self, path: Path, error: OSError) -> None:
        super().__init__(error.errno, error.strerror)
        self._path = path

    def __str__(self) -> str:
        return f"{self._path} cannot be written: {self.strerror}. Repair or replace the disk, then restart the node"


def is_full(error: OSError) -> bool:
    """Return whether the error is a lack of space or file descriptors, after which the call may be retried."""
    return error.errno in _FULL | _NO_DESCRIPTOR


class DiskFile(Protocol):
    """An open file. Its writes are durable only after `sync`."""

    def write(self, data: bytes) -> None:
        """Append all of `data`. If this raises, a part of it may have been appended."""

    def write_at(self, offset: int, data: bytes) -> None: ...
    def size_bytes(self) -> int: ...
    def truncate(self, size_bytes: int) -> None: ...
    def sync(self) -> None: ...
    def close(self) -> None: ...


class Disk(Protocol):
    """The files of one directory, identified by their names."""

    def names(self) -> list[str]: ...
    def size_bytes(self, name: str) -> int: ...
    def read(self, name: str, offset: int = 0, size_bytes: int | None = None) -> bytes: ...
    def open(self, name: str) -> DiskFile: ...
    def create(self, name: str) -> DiskFile: ...
    def rename(self, old: str, new: str) -> None: ...
    def remove(self, name: str) -> None: ...
    def sync_directory(self) -> None: ...


@contextmanager
def _writing(path: Path) -> Iterator[None]:
    """Convert write errors to `DiskFailed`. Errors for a full disk pass through, because the caller can retry."""
    try:
        yield
    except (FileExistsError, FileNotFoundError):  # these do not indicate a failing disk
        raise
    except OSError as error:
        if is_full(error):
            raise
        raise DiskFailed(path, error) from error


class DirectoryDisk:
    """The `Disk` for a real directory."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __str__(self) -> str:
        return str(self._path)

    def names(self) -> list[str]:
        return sorted(os.listdir(self._path))

    def size_bytes(self, name: str) -> int:
        return os.stat(self._path / name).st_size

    def read(self, name: str, offset: int = 0, size_bytes: int | None = None) -> bytes:
        with (self._path / name).open("rb", buffering=0) as file:
            file.seek(offset)
            remaining = os.fstat(file.fileno()).st_size - offset if size_bytes is None else size_bytes
            parts = []
            while remaining > 0 and (part := file.read(remaining)):
                parts.append(part)
                remaining -= len(part)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def open(self, name: str) -> DiskFile:
        path = self._path / name
        return _OpenFile(os.open(path, os.O_RDWR | os.O_CLOEXEC), path)

    def create(self, name: str) -> DiskFile:
        flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        path = self._path / name
        with _writing(path):
            return _OpenFile(os.open(path, flags, 0o600), path)

    def rename(self, old: str, new: str) -> None:
        with _writing(self._path / new):
            os.replace(self._path / old, self._path / new)

    def remove(self, name: str) -> None:
        with _writing(self._path / name):
            os.unlink(self._path / name)

    def sync_directory(self) -> None:
        with _writing(self._path):
            handle = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                os.fsync(handle)
            finally:
                os.close(handle)


class _OpenFile:
    """An open file that tracks its own end, because with `O_APPEND` Linux would make every `pwrite` append."""

    def __init__(self, handle: int, path: Path) -> None:
        self._handle = handle
        self._path = path
        self._end = os.fstat(handle).st_size

    def write(self, data: bytes) -> None:
        self.write_at(self._end, data)

    def write_at(self, offset: int, data: bytes) -> None:
        view = memoryview(data)
        with _writing(self._path):
            while view:
                count = os.pwrite(self._handle, view, offset)
                offset += count
                self._end = max(self._end, offset)
                view = view[count:]

    def size_bytes(self) -> int:
        return self._end

    def truncate(self, size_bytes: int) -> None:
        with _writing(self._path):
            os.ftruncate(self._handle, size_bytes)
        self._end = size_bytes

    def sync(self) -> None:
        with _writing(self._path):
            os.fdatasync(self._handle)

    def close(self) -> None:
        if self._handle >= 0:
            handle, self._handle = self._handle, -1
            os.close(handle)
