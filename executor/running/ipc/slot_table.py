"""A table in memory that a node shares with one worker process. It stays readable if either one dies or is suspended.

The rows tell the node which tasks are running, so that after a crash it can count a failed attempt against them. The
worker writes one row per running task, with the task's number, start time and lease. The node numbers tasks in the
order in which it sends them. A worker that runs one task at a time uses only row 0.

The header tells the worker when to stop. Tasks that the node has reserved for itself may run only under its lease. The
node writes the current lease and its expiry to the header, so the worker sees the lease expire even while the node is
suspended.

There is no lock. Each cell is 8 aligned bytes and is written atomically, and the order of writes does the rest:

- A row gets its new number only after its old start time was replaced or cleared. A reader may see an old number with a
  newer start time, but never overestimates a run time.
- To change the lease, the node clears the expiry, writes the new lease, and then writes the new expiry. A reader checks
  the lease before and after reading the expiry, so it never applies the new expiry to the old lease.
"""

from __future__ import annotations

import mmap

SLOTS_MAX = 1024  # the number of rows
# A lease is treated as expired this much earlier, which leaves time to kill a process that still uses it.
LEASE_MARGIN_S = 1.0
_HEADER_BYTES = 64
_COLUMN_BYTES = 8 * SLOTS_MAX
TABLE_BYTES = _HEADER_BYTES + 3 * _COLUMN_BYTES
_LAST_STARTED, _LEASE, _EXPIRY, _LEASE_KILL = range(4)  # indexes of the 8-byte header cells
_NO_LEASES = bytes(_COLUMN_BYTES)


class SlotTable:
    """A view of the shared table. Each attribute is a column, indexed by row.

    Attributes:
        numbers: The task's number, or 0 if the row is unused or its task has ended.
        starts: The task's monotonic start time, or 0.0 if it has ended.
        leases: The lease under which the task runs, or 0. It stays set until the task's code has really ended, even if
            the task was already reported as failed because its thread could not be stopped.
    """

    def __init__(self, memory: mmap.mmap) -> None:
        self._memory = memory
        view = memoryview(memory)
        # Two views of the same header cells: as integers, and as floats for the expiry.
        self._header = view[:_HEADER_BYTES].cast("Q")
        self._header_floats = view[:_HEADER_BYTES].cast("d")
        starts_at = _HEADER_BYTES + _COLUMN_BYTES
        leases_at = _HEADER_BYTES + 2 * _COLUMN_BYTES
        self.numbers = view[_HEADER_BYTES:starts_at].cast("Q")
        self.starts = view[starts_at:leases_at].cast("d")
        self.leases = view[leases_at:TABLE_BYTES].cast("Q")
        view.release()

    @property
    def last_started(self) -> int:
        """The highest task number that has started. The worker sets it, which is optional if it uses only row 0."""
        return max(self._header[_LAST_STARTED], self.numbers[0])

    @last_started.setter
    def last_started(self, number: int) -> None:
        self._header[_LAST_STARTED] = number

    def running(self, *, is_single: bool = False) -> list[tuple[int, float]]:
        """Return `(number, start time)` for each running task. `is_single` is that of the worker's `Form`."""
        # Such a worker uses only row 0, unless it runs a batch handler, whose tasks have a row each.
        rows = 1 if is_single and not self.numbers[1] else SLOTS_MAX
        numbers, starts = self.numbers[:rows].tolist(), self.starts[:rows].tolist()
        return [row for row in zip(numbers, starts, strict=True) if row[0] and row[1]]

    # Leases.

    def set_lease(self, lease: int, until_s: float) -> None:
        """Set the current lease and its monotonic expiry time. Called by the node."""
        if self._header[_LEASE] != lease:
            self._header_floats[_EXPIRY] = 0.0
            self._header[_LEASE] = lease
        self._header_floats[_EXPIRY] = until_s

    def has_lease(self, lease: int, now: float) -> bool:
        """Return whether `lease` is the current lease and has not expired, so that its tasks may run."""
        if self._header[_LEASE] != lease:
            return False
        until_s = self._header_floats[_EXPIRY]
        return self._header[_LEASE] == lease and now < until_s - LEASE_MARGIN_S

    def has_expired_lease(self, now: float) -> bool:
        """Return whether any task is running under a lease that has expired or been replaced."""
        if self.leases.tobytes() == _NO_LEASES:
            return False
        return not all(self.has_lease(lease, now) for lease in {*self.leases.tolist()} - {0})

    def has_outlived_the_lease(self, now: float) -> bool:
        """Return whether the current lease has expired, and any task is running, with or without it."""
        return not self.has_lease(self._header[_LEASE], now) and bool(self.running())

    @property
    def was_killed_for_lease(self) -> bool:
        """Whether the process was ended because a task outlived its lease."""
        return bool(self._header[_LEASE_KILL])

    def record_lease_kill(self) -> None:
        """Record that a task outlived its lease. Call this before ending the process for that reason."""
        self._header[_LEASE_KILL] = 1

    def close(self) -> None:
        """Unmap the table. It cannot be read afterward."""
        for view in (self._header, self._header_floats, self.numbers, self.starts, self.leases):
            view.release()
        self._memory.close()
