"""Shared memory that holds a runner's running tasks and the node's current lease.

The runner is a worker process. The table survives its death, so the node can tell which task was running and count the
failed attempt against it. A task that the node has claimed, so that no other node runs it, may run only under the
node's *lease*: a numbered permission that expires unless the node renews it. The lease stays readable while the node is
suspended, so the runner knows when to stop.

There is one row per *slot*, the capacity to run one task. It holds the task's number (the node numbers tasks in the
order in which it sends them), start time and lease. A process that runs one task at a time uses only row 0, and a call
of a batch handler uses a row for each task. The runner writes the rows, and the node reads them. In the header, the
runner writes the last number that it started, and the node writes the lease and its expiry. Each cell is 8 aligned
bytes and is written atomically.

The order of writes matters. The start time is written before the number, so a reader may see an old number with a newer
start, but never overestimates a run time. To change the lease, the node clears the expiry, writes the new lease, and
then writes the new expiry. A reader checks the lease before and after reading the expiry. A new lease's expiry is
therefore never applied to the old lease.
"""

from __future__ import annotations

import mmap

SLOTS_MAX = 1024
# A lease is treated as expired this much earlier, which leaves time to kill a process that still uses it.
LEASE_MARGIN_S = 1.0
_HEADER_BYTES = 64
_COLUMN_BYTES = 8 * SLOTS_MAX
TABLE_BYTES = _HEADER_BYTES + 3 * _COLUMN_BYTES
_LAST_STARTED, _LEASE, _EXPIRY, _LEASE_KILL = range(4)  # indexes of the 8-byte header cells
_NO_LEASES = bytes(_COLUMN_BYTES)


class SlotTable:
    """A view of the shared table.

    Attributes:
        numbers: The task number in each slot, or 0 if the slot is unused or its task has ended.
        starts: The monotonic start time in each slot, or 0.0 if its task has ended.
        leases: The lease under which code runs in each slot, even in a thread that could not be stopped, or 0.
    """

    def __init__(self, memory: mmap.mmap) -> None:
        self._memory = memory
        view = memoryview(memory)
        # Two views of the same header cells: as integers, and as floats for the expiry.
        self._header = view[:_HEADER_BYTES].cast("Q")
        self._times = view[:_HEADER_BYTES].cast("d")
        starts_at, leases_at = _HEADER_BYTES + _COLUMN_BYTES, _HEADER_BYTES + 2 * _COLUMN_BYTES
        self.numbers = view[_HEADER_BYTES:starts_at].cast("Q")
        self.starts = view[starts_at:leases_at].cast("d")
        self.leases = view[leases_at:TABLE_BYTES].cast("Q")
        view.release()

    @property
    def last_started(self) -> int:
        """The highest task number that has started. A single-slot process need not set it, because row 0 has it."""
        return max(self._header[_LAST_STARTED], self.numbers[0])

    @last_started.setter
    def last_started(self, number: int) -> None:
        self._header[_LAST_STARTED] = number

    def running(self, rows: int = SLOTS_MAX) -> list[tuple[int, float]]:
        """Return `(number, start time)` for each running task in the first `rows` rows."""
        numbers, starts = self.numbers[:rows].tolist(), self.starts[:rows].tolist()
        return [row for row in zip(numbers, starts, strict=True) if row[0] and row[1]]

    # Leases.

    def hold(self, lease: int, until_s: float) -> None:
        """Set the current lease and its monotonic expiry time. Called by the node."""
        if self._header[_LEASE] != lease:
            self._times[_EXPIRY] = 0.0
            self._header[_LEASE] = lease
        self._times[_EXPIRY] = until_s

    def holds(self, lease: int, now: float) -> bool:
        """Return whether tasks with this lease may run."""
        if self._header[_LEASE] != lease:
            return False
        until_s = self._times[_EXPIRY]
        return self._header[_LEASE] == lease and now < until_s - LEASE_MARGIN_S

    def has_expired_lease(self, now: float) -> bool:
        """Return whether any task is running under a lease that has expired or been replaced."""
        if self.leases.tobytes() == _NO_LEASES:
            return False
        return not all(self.holds(lease, now) for lease in {*self.leases.tolist()} - {0})

    @property
    def was_killed_for_lease(self) -> bool:
        """Whether the process was ended because a task outlived its lease."""
        return bool(self._header[_LEASE_KILL])

    def record_lease_kill(self) -> None:
        """Set before the process is ended because a task outlived its lease."""
        self._header[_LEASE_KILL] = 1

    def close(self) -> None:
        """Unmap the table. It cannot be read afterward."""
        for view in (self._header, self._times, self.numbers, self.starts, self.leases):
            view.release()
        self._memory.close()
