"""Counts the tasks of all pools against the executor's `slots`, an optional cap on the tasks that run concurrently.

A process that runs one task at a time counts once, however many tasks it has been sent. That includes a call of a batch
handler. In threads and event loops, each task counts. A task that waits for other tasks does not count. It continues
as soon as its wait ends, so the cap can then be exceeded until other tasks have ended.

The totals are computed on demand, so an executor without a cap does not pay for them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.runner_load import RunnerLoad, SlotBatch


@dataclass(frozen=True, slots=True)
class SlotCap:
    """The cap, and live views of the scheduler's state.

    Attributes:
        slots: Maximum number of tasks that run concurrently.
        runners: Each runner's pool and record, by runner ID.
        waiting_tasks: The `(runner, number)` of the tasks that wait for other tasks. Some may have ended.
    """

    slots: int
    runners: Mapping[int, tuple[Pool, RunnerLoad]]
    waiting_tasks: Collection[tuple[int, int]]

    def free(self) -> int:
        """Return how many more tasks may start."""
        running = 0
        for _, record in self.runners.values():
            if record.batches:
                running += 1 if record.form.is_single else sum(batch.left for batch in record.batches)
        return max(0, self.slots - running + sum(1 for _ in self._waiting()))

    def load(self) -> int:
        """Return the load that counts against the cap, for `Snapshot.loads`."""
        load = sum(batch.load for _, record in self.runners.values() for batch in record.batches)
        return load - sum(batch.load if batch.form.is_single else batch.load // batch.left for batch in self._waiting())

    def _waiting(self) -> Iterator[SlotBatch]:
        """Yield the batch of each waiting task."""
        for runner, number in self.waiting_tasks:
            if runner in self.runners and (batch := self.runners[runner][1].find(number)) is not None:
                yield batch
