"""The scheduler's record of the batches in each runner.

A *runner* is a worker process or remote worker. The scheduler sends it tasks in batches, and numbers the tasks in
ascending order as it does so. A *batch handler* is a handler that takes many tasks in one call.

A batch occupies one slot however many tasks it has, because they are either *brief* (a few milliseconds in total) or
run in one call of a batch handler.

Tasks usually end in the order in which they were sent, and are then removed with a slice rather than a search.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from quorate.executor.capacity.snapshot import SLOT
from quorate.executor.lanes.handler_queue import HandlerQueue
from quorate.executor.task import Form, Lane, Task


class RunnerState(StrEnum):
    """The life cycle of a runner. A draining runner gets no new tasks, and exits when its current ones have ended."""

    STARTING = "starting"
    READY = "ready"
    DRAINING = "draining"
    DOOMED = "doomed"  # a `Kill` has been issued


@dataclass(slots=True, eq=False)
class Batch:
    """Tasks of one queue that were sent together, numbered from `first`.

    Attributes:
        tasks: The tasks. One that has ended is replaced by `None`, unless the whole batch ended together.
        queued_s: When its oldest task was queued.
        sent_s: When it was sent.
        estimate_s: The run time that has been charged to its handler so far, for fair scheduling.
        is_unknown: Its handler has not been measured enough to rule out that it is long.
        is_recalled: The runner has been asked to give back the tasks that have not started.
        is_lent: Its task is waiting for other tasks, so its slot may be used meanwhile.
        task_load: The share of a slot that each task counts for while the batch is short. `SLOT` is a whole slot.
        load: What it currently adds to the load of its handler and lane in `Backlog.loads`.
        pool_load: What it currently adds to the load of its pool of runners.
        began_s: When it is assumed to have started: when it was sent, or when the batch ahead of it ended.
        left: Number of tasks that have not ended.
        form: The type of runner at the time of sending. The queue's own may change.
        lane: The class of its tasks (short or long, CPU-bound or I/O-bound) at the time of sending.
        is_call: A batch handler runs all of its tasks in one call.
    """

    first: int
    tasks: list[Task | None]
    queue: HandlerQueue
    queued_s: float
    sent_s: float
    estimate_s: float
    is_long: bool
    is_unknown: bool
    is_brief: bool
    is_recalled: bool = False
    is_lent: bool = False
    task_load: int = SLOT
    load: int = 0
    pool_load: int = 0
    began_s: float = field(init=False)
    left: int = field(init=False)
    form: Form = field(init=False)
    lane: Lane = field(init=False)
    is_call: bool = field(init=False)

    def __post_init__(self) -> None:
        self.began_s, self.left = self.sent_s, len(self.tasks)
        self.form, self.lane = self.queue.form, self.queue.lane
        self.is_call = self.queue.batching is not None

    def forget(self) -> None:
        """Mark all tasks as ended, for use after an internal error."""
        self.tasks = [None] * len(self.tasks)

    def open_numbers(self) -> list[int]:
        """Return the numbers of the tasks that have not ended."""
        return [number for number, task in enumerate(self.tasks, self.first) if task is not None]


@dataclass(slots=True, eq=False)
class RunnerLoad:
    """The scheduler's view of one runner.

    Attributes:
        number: The runner's ID.
        slots: Number of batches that can run concurrently. If all are brief, as many again may be queued behind them.
        not_brief: Number of its batches that are not brief.
        last_ended: The batch that ended last. Its handler is charged if the runner then dies.
        rss_start_bytes: Resident memory at its first heartbeat, from which growth is measured.
        done: Number of finished tasks for each handler that sets `recycle_after`.
    """

    number: int
    form: Form
    slots: int
    started_s: float
    state: RunnerState = RunnerState.STARTING
    is_long: bool = False  # its CPU priority has been lowered for long tasks, which cannot be undone
    batches: list[Batch] = field(default_factory=list)
    firsts: list[int] = field(default_factory=list)  # each batch's first task number, for binary search
    not_brief: int = 0
    last_ended: Batch | None = None
    rss_bytes: int = 0
    rss_start_bytes: int = 0
    done: dict[str, int] = field(default_factory=dict)

    @property
    def is_alive(self) -> bool:
        return self.state is RunnerState.READY or self.state is RunnerState.STARTING

    @property
    def busy(self) -> int:
        return min(len(self.batches), self.slots)

    def add(self, batch: Batch) -> None:
        self.batches.append(batch)
        self.firsts.append(batch.first)
        if not batch.is_brief:
            self.not_brief += 1

    def remove(self, batch: Batch) -> None:
        index = self.batches.index(batch)
        del self.batches[index], self.firsts[index]
        if not batch.is_brief:
            self.not_brief -= 1

    def mark_slow(self, batch: Batch) -> None:
        """Mark a batch as slower than expected, so that nothing more is sent behind it."""
        if batch.is_brief:
            batch.is_brief = False
            self.not_brief += 1

    def tasks(self) -> Iterator[tuple[int, Task]]:
        """Yield `(number, task)` for all unfinished tasks, in ascending order."""
        for batch in self.batches:
            for number, task in enumerate(batch.tasks, batch.first):
                if task is not None:
                    yield number, task

    def find(self, number: int) -> Batch | None:
        """Return the batch that contains this task number, or `None` if there is no such unfinished task."""
        index = bisect_right(self.firsts, number) - 1
        if index < 0:
            return None
        batch = self.batches[index]
        offset = number - batch.first
        return batch if offset < len(batch.tasks) and batch.tasks[offset] is not None else None

    def close(self, numbers: Sequence[int]) -> list[tuple[Batch | None, list[Task | None], bool]]:
        """Remove tasks, and return them as `(batch, tasks, is_batch_over)` groups in the order of `numbers`.

        An unknown number yields `(None, [None], False)`. Threads finish in any order, so a batch may appear in several
        groups.
        """
        groups: list[tuple[Batch | None, list[Task | None], bool]] = []
        index, count = 0, len(numbers)
        while index < count:
            number = numbers[index]
            batch = self.find(number)
            if batch is None:
                groups.append((None, [None], False))
                index += 1
                continue
            offset = number - batch.first
            # Take as many numbers as could still belong to this batch if they are consecutive, and otherwise one.
            length = min(len(batch.tasks) - offset, count - index)
            if length > 1 and list(numbers[index : index + length]) != list(range(number, number + length)):
                length = 1
            part = batch.tasks[offset : offset + length]
            if length == len(batch.tasks) == batch.left:  # the whole batch ends together
                batch.left = 0
            else:
                batch.tasks[offset : offset + length] = [None] * length
                batch.left -= length - part.count(None)
            groups.append((batch, part, batch.left == 0))
            index += length
        return groups
