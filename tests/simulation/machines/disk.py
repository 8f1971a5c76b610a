"""An in-memory disk with the failure modes of a real one.

A write is readable immediately and survives a killed process. After a power cut, each page written since the file's
last sync is present, missing or torn, in any order; the file may have its old or new size; and directory changes are
lost unless the directory was synced. After a failed sync, later syncs do not make the file durable.

On request, the disk also fills up, fails with EIO, syncs slowly, flips a bit, or crashes its node in the middle of an
operation.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

PAGE_BYTES = 4096
CALL_S = 4e-6
BYTES_PER_S = 800e6
SYNC_S = (0.00008, 0.0004)


class SimulatedCrash(BaseException):
    """Raised where the node crashes. It is a BaseException so that the node's handlers do not catch it."""

    def __init__(self, *, power: bool) -> None:
        super().__init__("simulated crash")
        self.power = power


@dataclass(slots=True, eq=False)
class _Inode:
    data: bytearray = field(default_factory=bytearray)
    undo: dict[int, bytes] = field(default_factory=dict)  # page -> old content, which a power cut may restore
    synced_bytes: int = 0  # the size at the last sync
    failed: bool = False  # a sync failed, so later syncs have no effect

    def touch(self, start: int, end: int) -> None:
        """Save the pages of [start, end) before they change."""
        for page in range(start // PAGE_BYTES, -(-end // PAGE_BYTES)):
            if page not in self.undo:
                self.undo[page] = bytes(self.data[page * PAGE_BYTES : (page + 1) * PAGE_BYTES])

    def sync(self) -> None:
        if not self.failed:
            self.undo.clear()
            self.synced_bytes = len(self.data)

    def lose_unsynced(self, rng: Random) -> None:
        """Simulate a power cut: keep, revert or tear each unsynced page, and choose any size the file may have had."""
        self.failed = False
        if not self.undo and self.synced_bytes == len(self.data):
            return
        low, high = sorted((self.synced_bytes, len(self.data)))
        size = rng.choice((low, high, rng.randint(low, high)))
        self.data.extend(bytes(high - len(self.data)))
        for page, old in sorted(self.undo.items()):
            start, end = page * PAGE_BYTES, min((page + 1) * PAGE_BYTES, high)
            before, now = old.ljust(PAGE_BYTES, b"\0")[: end - start], self.data[start:end]
            changed = [position for position in range(end - start) if before[position] != now[position]]
            if changed:
                torn = rng.choice(changed) + rng.randrange(2)  # tear at a changed byte, so that it is visible
                cut = rng.choice((0, torn, torn, end - start))
                self.data[start + cut : end] = before[cut:]
        del self.data[size:]
        self.undo.clear()
        self.synced_bytes = size


class SimFile:
    def __init__(self, disk: SimDisk, inode: _Inode, life: int) -> None:
        self._disk, self._inode, self._life = disk, inode, life

    def write(self, data: bytes) -> None:
        self.write_at(len(self._inode.data), data)

    def write_at(self, offset: int, data: bytes) -> None:
        disk, inode = self._disk, self._inode
        crash_after = disk._begin(self._life, lambda: self._put(offset, data[: max(1, len(data) // 2)]), len(data))
        free = disk.free_bytes()
        growth = max(0, offset + len(data) - len(inode.data))
        if growth > free:
            self._put(offset, data[: max(0, len(data) - (growth - free))])
            raise OSError(errno.ENOSPC, "No space left on device (simulated)")
        if disk.failing_writes and disk._take_failure():
            raise OSError(errno.EIO, "Input/output error (simulated)")
        self._put(offset, data)
        disk._end(crash_after)

    def size_bytes(self) -> int:
        return len(self._inode.data)

    def truncate(self, size_bytes: int) -> None:
        crash_after = self._disk._begin(self._life, lambda: None, 0)
        self._inode.touch(size_bytes, len(self._inode.data))
        del self._inode.data[size_bytes:]
        self._inode.data.extend(bytes(size_bytes - len(self._inode.data)))
        self._disk._end(crash_after)

    def sync(self) -> None:
        disk = self._disk
        crash_after = disk._begin(self._life, lambda: None, 0)
        disk.syncs += 1
        disk.wait(disk.rng.uniform(*SYNC_S) + disk.slow_sync_s * disk.rng.random())
        if not disk.failing_writes and disk._take_failure():
            self._inode.failed = True
            raise OSError(errno.EIO, "Input/output error (simulated)")
        if disk.honest_sync:
            self._inode.sync()
        disk._end(crash_after)

    def close(self) -> None:
        pass

    def _put(self, offset: int, data: bytes) -> None:
        inode = self._inode
        end = offset + len(data)
        inode.touch(min(offset, len(inode.data)), end)
        if offset > len(inode.data):
            inode.data.extend(bytes(offset - len(inode.data)))
        inode.data[offset:end] = data


class SimDisk:
    """A simulated data directory. `wait(seconds)` spends the node's time, and `rng` decides what survives a crash."""

    def __init__(self, rng: Random, wait: Callable[[float], None]) -> None:
        self.rng, self.wait = rng, wait
        self.syncs = 0
        self.slow_sync_s = 0.0
        self.honest_sync = True  # False: syncs succeed but do nothing
        self.failures_due = 0  # the number of upcoming syncs, or writes, that fail with EIO
        self.failing_writes = False
        self.limit_bytes: int | None = None
        self.opens_left: int | None = None  # after so many, the process is out of file descriptors
        self.operations_until_crash: int | None = None
        self.crash_cuts_power = True
        self._life = 0
        self._entries: dict[str, _Inode] = {}
        self._durable: dict[str, _Inode] = {}
        self._changes: list[tuple[str, str, str, _Inode | None]] = []  # directory changes since its last sync

    def copy(self) -> SimDisk:
        """Return a disk with the files as they can be read now."""
        copy = SimDisk(Random(0), self.wait)
        for name, inode in self._entries.items():
            copy._entries[name] = copy._durable[name] = _Inode(bytearray(inode.data), synced_bytes=len(inode.data))
        return copy

    # -- the interface that the storage code uses

    def names(self) -> list[str]:
        self._open_descriptor()
        return sorted(self._entries)

    def size_bytes(self, name: str) -> int:
        return len(self._inode_of(name).data)

    def read(self, name: str, offset: int = 0, size_bytes: int | None = None) -> bytes:
        self._open_descriptor()
        data = self._inode_of(name).data
        end = len(data) if size_bytes is None else offset + size_bytes
        part = bytes(data[offset:end])
        self.wait(CALL_S + len(part) / BYTES_PER_S)
        return part

    def open(self, name: str) -> SimFile:
        self._open_descriptor()
        return SimFile(self, self._inode_of(name), self._life)

    def create(self, name: str) -> SimFile:
        self._open_descriptor()
        if name in self._entries:
            raise FileExistsError(errno.EEXIST, "File exists (simulated)", name)
        if self.free_bytes() <= 0:
            raise OSError(errno.ENOSPC, "No space left on device (simulated)", name)
        inode = _Inode()
        self._change("create", name, name, inode)
        return SimFile(self, inode, self._life)

    def rename(self, old: str, new: str) -> None:
        self._inode_of(old)
        self._change("rename", old, new, None)

    def remove(self, name: str) -> None:
        self._inode_of(name)
        self._change("remove", name, name, None)

    def sync_directory(self) -> None:
        self._open_descriptor()
        crash_after = self._begin(self._life, lambda: None, 0)
        self.syncs += 1
        self.wait(self.rng.uniform(*SYNC_S) + self.slow_sync_s * self.rng.random())
        if self.honest_sync:
            self._durable = dict(self._entries)
            self._changes.clear()
        self._end(crash_after)

    # -- fault injection

    def used_bytes(self) -> int:
        return sum(len(inode.data) for inode in self._entries.values())

    def free_bytes(self) -> int:
        return 1 << 60 if self.limit_bytes is None else self.limit_bytes - self.used_bytes()

    def crash(self, *, power: bool) -> None:
        """Invalidate the open files and, if `power` is set, lose unsynced data."""
        self._life += 1
        self.operations_until_crash = self.opens_left = None
        self.failures_due = 0
        if not power:
            return
        if self._changes and self.rng.random() < 0.5:  # a journaling file system: a prefix of the changes
            survivors = self._changes[: self.rng.randrange(len(self._changes) + 1)]
        else:
            survivors = [change for change in self._changes if self.rng.random() < 0.5]
        entries = dict(self._durable)
        for change in survivors:
            _apply_change(entries, change)
        for inode in list(entries.values()):
            inode.lose_unsynced(self.rng)
        self._entries, self._durable = entries, dict(entries)
        self._changes.clear()

    def clear_sync_failures(self) -> None:
        """Pretend that the pages of failed syncs were written after all, so that later syncs work again."""
        for inode in self._entries.values():
            inode.failed = False

    def flip_bit(self, name: str, offset: int, bit: int) -> None:
        """Flip one bit of a file, as bit rot would."""
        self._inode_of(name).data[offset] ^= 1 << bit

    # -- internals

    def _inode_of(self, name: str) -> _Inode:
        if name not in self._entries:
            raise FileNotFoundError(errno.ENOENT, "No such file (simulated)", name)
        return self._entries[name]

    def _open_descriptor(self) -> None:
        if self.opens_left == 0:
            raise OSError(errno.EMFILE, "Too many open files (simulated)")
        if self.opens_left is not None:
            self.opens_left -= 1

    def _change(self, kind: str, old: str, new: str, inode: _Inode | None) -> None:
        crash_after = self._begin(self._life, lambda: None, 0)
        change = (kind, old, new, inode)
        _apply_change(self._entries, change)
        self._changes.append(change)
        self._end(crash_after)

    def _take_failure(self) -> bool:
        if self.failures_due:
            self.failures_due -= 1
            return True
        return False

    def _begin(self, life: int, half: Callable[[], None], size_bytes: int) -> bool:
        """Spend an operation's time and raise a due crash, either before the operation or after `half` of it.

        Return True if the crash is to happen after the operation instead.
        """
        if life != self._life:
            raise RuntimeError("a dead process writes: the simulator kept an old life of this node running")
        self.wait(CALL_S + size_bytes / BYTES_PER_S)
        if self.operations_until_crash is None:
            return False
        self.operations_until_crash -= 1
        if self.operations_until_crash > 0:
            return False
        self.operations_until_crash = None
        when = self.rng.randrange(3)
        if when == 0:
            raise SimulatedCrash(power=self.crash_cuts_power)
        if when == 1:
            half()
            raise SimulatedCrash(power=self.crash_cuts_power)
        return True

    def _end(self, crashes: bool) -> None:
        if crashes:
            raise SimulatedCrash(power=self.crash_cuts_power)


def _apply_change(entries: dict[str, _Inode], change: tuple[str, str, str, _Inode | None]) -> None:
    """Apply a directory change. It has no effect if it depends on an earlier change that was lost."""
    kind, old, new, inode = change
    if kind == "create" and inode is not None:
        entries[new] = inode
    elif kind == "rename" and old in entries:
        entries[new] = entries.pop(old)
    elif kind == "remove":
        entries.pop(old, None)
