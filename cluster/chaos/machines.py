"""What each node believes of its machine: a wall clock that can be set and made to run fast, and a full, slow or failing disk (shell).

A copy of this file changes it in the node's process and its workers while they work: each Python imports a `sitecustomize` from its path
when it starts, and a file that both sides share says what holds.

- The clock: `time.time` and `time.time_ns` are so much ahead of the machine's; `monotonic` is left alone, as on a machine whose clock is
  set. What C code reads stays right: the moments that Kafka's library gives to records, `datetime.now`. libfaketime would change those too,
  but under it `time.sleep` fails and Kafka's library waits for too long.
- The disk: what the ledger writes goes by `os.pwrite` and `os.fdatasync`, which nobody else uses. On a full one a file can only grow by
  what was removed since.
"""

from __future__ import annotations

import errno
import importlib.machinery
import importlib.util
import mmap
import os
import shutil
import struct
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

FILE = "QUORATE_CHAOS_MACHINE"  # in the environment of a node: the file that says what holds for it
HOOK = "sitecustomize"
_BELIEFS = struct.Struct("ddddii")


class Beliefs(NamedTuple):
    """`ahead_s`: of the clock, and `gains` more for each second of `monotonic`. `full`: since this moment the disk is; 0: it is not.
    `flush_s`: what a flush takes beside its own time. `write_errno`, `flush_errno`: what these fail with; 0: they work."""

    ahead_s: float = 0.0
    gains: float = 0.0
    full: float = 0.0
    flush_s: float = 0.0
    write_errno: int = 0
    flush_errno: int = 0


class Machines:
    """`folder` is new."""

    def __init__(self, folder: Path, names: Iterable[str]) -> None:
        self._folder = folder
        folder.mkdir(parents=True)
        shutil.copy(__file__, folder / f"{HOOK}.py")
        self._beliefs = dict.fromkeys(names, Beliefs())
        for name in self._beliefs:
            self._tell(name)

    def environment(self, name: str) -> dict[str, str]:
        """What the process of this node is started with."""
        path = os.pathsep.join(filter(None, (str(self._folder), os.environ.get("PYTHONPATH"))))
        return {FILE: str(self._folder / name), "PYTHONPATH": path, "PYTHONFAULTHANDLER": "1"}

    def set_clock(self, name: str, ahead_s: float = 0.0, gains: float = 0.0) -> None:
        """From now on it is ahead by `ahead_s`, and by `gains` more each second."""
        self._tell(name, ahead_s=ahead_s - gains * time.monotonic(), gains=gains)

    def set_disk(
        self, name: str, *, is_full: bool = False, flush_s: float = 0.0, write_errno: int = 0, flush_errno: int = 0
    ) -> None:
        full = time.monotonic() if is_full else 0.0
        self._tell(name, full=full, flush_s=flush_s, write_errno=write_errno, flush_errno=flush_errno)

    def _tell(self, name: str, **changes: Any) -> None:
        self._beliefs[name] = self._beliefs[name]._replace(**changes)
        with open(self._folder / name, "r+b" if (self._folder / name).exists() else "wb") as file:
            file.write(_BELIEFS.pack(*self._beliefs[name]))


class _Disk:
    """`os.pwrite` and the like, for one process."""

    def __init__(self, shared: mmap.mmap) -> None:
        self._shared = shared
        self._full, self._room_bytes = 0.0, 0
        self._pwrite, self._ftruncate, self._unlink, self._fdatasync = os.pwrite, os.ftruncate, os.unlink, os.fdatasync

    def pwrite(self, handle: int, data: bytes | memoryview, offset: int) -> int:
        """As the kernel does it, of a piece that does not fit whole the part that does."""
        _fail_with(_believed(self._shared).write_errno)
        if self._is_full():
            grows_bytes = max(0, offset + len(data) - os.fstat(handle).st_size)
            missing_bytes = max(0, grows_bytes - self._room_bytes)
            if missing_bytes and missing_bytes >= len(data):
                _fail_with(errno.ENOSPC)
            self._room_bytes -= grows_bytes - missing_bytes
            data = data[: len(data) - missing_bytes]
        return self._pwrite(handle, data, offset)

    def ftruncate(self, handle: int, size_bytes: int) -> None:
        if self._is_full():
            self._room_bytes += max(0, os.fstat(handle).st_size - size_bytes)
        self._ftruncate(handle, size_bytes)

    def unlink(self, path: str | Path, *, dir_fd: int | None = None) -> None:
        if self._is_full():
            self._room_bytes += os.stat(path, dir_fd=dir_fd, follow_symlinks=False).st_size
        self._unlink(path, dir_fd=dir_fd)

    def fdatasync(self, handle: int) -> None:
        believed = _believed(self._shared)
        time.sleep(believed.flush_s)
        _fail_with(believed.flush_errno)
        self._fdatasync(handle)

    def _is_full(self) -> bool:
        full = _believed(self._shared).full
        if full != self._full:
            self._full, self._room_bytes = full, 0
        return full > 0


def _fail_with(number: int) -> None:
    if number:
        raise OSError(number, os.strerror(number))


def _believed(shared: mmap.mmap) -> Beliefs:
    return Beliefs(*_BELIEFS.unpack(shared[:]))


def follow(file: str) -> None:
    """From here on the clock and the disk of this process are as `file` says."""
    with open(file, "rb") as opened:
        shared = mmap.mmap(opened.fileno(), _BELIEFS.size, access=mmap.ACCESS_READ)
    time_s, time_ns = time.time, time.time_ns

    def ahead_s() -> float:
        believed = _believed(shared)
        return believed.ahead_s + believed.gains * time.monotonic()

    time.time = lambda: time_s() + ahead_s()
    time.time_ns = lambda: time_ns() + int(ahead_s() * 1e9)
    disk = _Disk(shared)
    for name in ("pwrite", "ftruncate", "unlink", "fdatasync"):
        setattr(os, name, getattr(disk, name))


def _import_hidden() -> None:
    """The `sitecustomize` that would have been found without this one."""
    path = [place for place in sys.path if place != os.path.dirname(__file__)]
    spec = importlib.machinery.PathFinder.find_spec(HOOK, path)
    if spec is not None and spec.loader is not None:
        spec.loader.exec_module(importlib.util.module_from_spec(spec))


if __name__ == HOOK:
    if FILE in os.environ:
        follow(os.environ[FILE])
    _import_hidden()
