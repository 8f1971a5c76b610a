"""Simulates clock and disk faults inside a node's processes.

A copy of this file is placed on the node's Python path as `sitecustomize`, so the node and its workers import it at
startup. It patches them to follow the settings in a shared, memory-mapped file.

- Clock: `time.time` and `time.time_ns` are offset, and `time.monotonic` is unchanged, as when a real clock is set.
  Times read by C code, such as Kafka record timestamps and `datetime.now`, stay correct. libfaketime would change those
  too, but it makes `time.sleep` fail and the Kafka library wait too long.
- Disk: only the node's Raft storage uses `os.pwrite` and `os.fdatasync`, so these are patched. On a full disk, files
  can grow only by the space that was freed since it became full.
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

STATE_FILE_VARIABLE = "QUORATE_CHAOS_MACHINE"  # environment variable with the path of a node's shared file
HOOK = "sitecustomize"
_STATE_FORMAT = struct.Struct("ddddii")  # the fields of `MachineState`


class MachineState(NamedTuple):
    """The simulated state of a node's clock and disk.

    Attributes:
        ahead_s, drift: The clock is ahead by `ahead_s + drift * time.monotonic()`.
        full_since_s: The monotonic time at which the disk became full, or 0 if it is not full.
        flush_s: Extra time per flush.
        write_errno, flush_errno: The error with which writes or flushes fail, or 0.
    """

    ahead_s: float = 0.0
    drift: float = 0.0
    full_since_s: float = 0.0
    flush_s: float = 0.0
    write_errno: int = 0
    flush_errno: int = 0


class SimulatedMachines:
    """Controls the simulated clock and disk of each node. `folder` must not exist yet."""

    def __init__(self, folder: Path, names: Iterable[str]) -> None:
        self._folder = folder
        folder.mkdir(parents=True)
        shutil.copy(__file__, folder / f"{HOOK}.py")
        self._states = dict.fromkeys(names, MachineState())
        for name in self._states:
            self._update(name)

    def environment(self, name: str) -> dict[str, str]:
        """Return the environment variables with which the node must be started."""
        path = os.pathsep.join(filter(None, (str(self._folder), os.environ.get("PYTHONPATH"))))
        return {STATE_FILE_VARIABLE: str(self._folder / name), "PYTHONPATH": path, "PYTHONFAULTHANDLER": "1"}

    def set_clock(self, name: str, ahead_s: float = 0.0, drift: float = 0.0) -> None:
        """Set the node's clock ahead by `ahead_s`, and make it gain `drift` seconds per second from now on."""
        # Readers add `drift * time.monotonic()`, so its current value is subtracted for the drift to start at zero.
        self._update(name, ahead_s=ahead_s - drift * time.monotonic(), drift=drift)

    def set_disk(
        self, name: str, *, is_full: bool = False, flush_s: float = 0.0, write_errno: int = 0, flush_errno: int = 0
    ) -> None:
        """Set the faults of the node's disk. The defaults restore a healthy disk."""
        full_since_s = time.monotonic() if is_full else 0.0
        self._update(name, full_since_s=full_since_s, flush_s=flush_s, write_errno=write_errno, flush_errno=flush_errno)

    def _update(self, name: str, **changes: Any) -> None:
        """Write the node's new state to its file. The file is not truncated, because the node has it mapped."""
        self._states[name] = self._states[name]._replace(**changes)
        with open(self._folder / name, "r+b" if (self._folder / name).exists() else "wb") as file:
            file.write(_STATE_FORMAT.pack(*self._states[name]))


class _Disk:
    """Replacements for `os.pwrite` and related functions in one process."""

    def __init__(self, shared: mmap.mmap) -> None:
        self._shared = shared
        self._full_since_s = 0.0
        self._free_bytes = 0
        self._pwrite = os.pwrite
        self._ftruncate = os.ftruncate
        self._unlink = os.unlink
        self._fdatasync = os.fdatasync

    def pwrite(self, handle: int, data: bytes | memoryview, offset: int) -> int:
        """Write `data`. Like the kernel, write only the part that fits if the disk is full."""
        _fail_with(_read_state(self._shared).write_errno)
        if self._is_full():
            grows_bytes = max(0, offset + len(data) - os.fstat(handle).st_size)
            missing_bytes = max(0, grows_bytes - self._free_bytes)  # the part of `data` that does not fit
            if missing_bytes and missing_bytes >= len(data):
                _fail_with(errno.ENOSPC)
            self._free_bytes -= grows_bytes - missing_bytes
            data = data[: len(data) - missing_bytes]
        return self._pwrite(handle, data, offset)

    def ftruncate(self, handle: int, size_bytes: int) -> None:
        if self._is_full():
            self._free_bytes += max(0, os.fstat(handle).st_size - size_bytes)
        self._ftruncate(handle, size_bytes)

    def unlink(self, path: str | Path, *, dir_fd: int | None = None) -> None:
        if self._is_full():
            self._free_bytes += os.stat(path, dir_fd=dir_fd, follow_symlinks=False).st_size
        self._unlink(path, dir_fd=dir_fd)

    def fdatasync(self, handle: int) -> None:
        state = _read_state(self._shared)
        time.sleep(state.flush_s)
        _fail_with(state.flush_errno)
        self._fdatasync(handle)

    def _is_full(self) -> bool:
        """Return whether the disk is full. Each time it becomes full, the free space starts at zero."""
        full_since_s = _read_state(self._shared).full_since_s
        if full_since_s != self._full_since_s:
            self._full_since_s, self._free_bytes = full_since_s, 0
        return full_since_s > 0


def _fail_with(error_number: int) -> None:
    if error_number:
        raise OSError(error_number, os.strerror(error_number))


def _read_state(shared: mmap.mmap) -> MachineState:
    return MachineState(*_STATE_FORMAT.unpack(shared[:]))


def install_patches(file: str) -> None:
    """Patch this process's clock and disk functions to follow the settings in `file`."""
    with open(file, "rb") as state_file:
        shared = mmap.mmap(state_file.fileno(), _STATE_FORMAT.size, access=mmap.ACCESS_READ)
    time_s, time_ns = time.time, time.time_ns

    def ahead_s() -> float:
        state = _read_state(shared)
        return state.ahead_s + state.drift * time.monotonic()

    time.time = lambda: time_s() + ahead_s()
    time.time_ns = lambda: time_ns() + int(ahead_s() * 1e9)
    disk = _Disk(shared)
    for name in ("pwrite", "ftruncate", "unlink", "fdatasync"):
        setattr(os, name, getattr(disk, name))


def _import_shadowed() -> None:
    """Import the `sitecustomize` module that this one shadows, if any."""
    path = [entry for entry in sys.path if entry != os.path.dirname(__file__)]
    spec = importlib.machinery.PathFinder.find_spec(HOOK, path)
    if spec is not None and spec.loader is not None:
        spec.loader.exec_module(importlib.util.module_from_spec(spec))


if __name__ == HOOK:
    if STATE_FILE_VARIABLE in os.environ:
        install_patches(os.environ[STATE_FILE_VARIABLE])
    _import_shadowed()
