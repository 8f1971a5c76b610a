"""Finds the runner that has a task, and the tasks that a runner has."""

from __future__ import annotations

from collections.abc import Collection

from quorate.executor.handlers.source import Source
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.runner_load import RunnerLoad
from quorate.executor.values.task import Task


class RunnerTable(dict[int, tuple[Pool, RunnerLoad]]):
    """Each runner's pool and record, by runner ID. Only the scheduler changes it."""

    def source(self, runner: int) -> Source | None:
        """Return the source that a runner has loaded, or `None` if the runner is gone."""
        pool, _ = self.get(runner, (None, None))
        return None if pool is None else pool.source

    def find(self, seqs: Collection[int]) -> list[tuple[int, int]]:
        """Look up tasks by the caller's own IDs (`Task.seq`). Return `(runner, number)` for those in a runner."""
        return [
            (runner, number)
            for runner, (_, record) in self.items()
            for number, task in record.tasks()
            if task.seq in seqs
        ]

    def numbers(self, runner: int) -> list[int]:
        """Return the numbers of a runner's unfinished tasks, in ascending order."""
        if runner not in self:
            return []
        _, record = self[runner]
        return [number for number, _ in record.tasks()]

    def has_tasks(self, runner: int) -> bool:
        return runner in self and bool(self[runner][1].batches)

    def runs_batch_handler(self, runner: int) -> bool:
        """Return whether a runner's unfinished tasks are one call of a handler that takes many tasks per call."""
        if runner not in self:
            return False
        _, record = self[runner]
        return any(batch.is_call for batch in record.batches)

    def task(self, number: int) -> Task | None:
        """Return the task with this number, or `None` if it is not in a runner."""
        found = (record.find(number) for _, record in self.values())
        return next((batch.tasks[number - batch.first] for batch in found if batch is not None), None)

    def task_in(self, runner: int, number: int) -> Task | None:
        """Return the task with this number, or `None` if it is not in this runner."""
        batch = self[runner][1].find(number) if runner in self else None
        return None if batch is None else batch.tasks[number - batch.first]
