"""The scheduler's record of the tasks that it has sent to each runner.

The scheduler numbers tasks in ascending order and sends them in batches. A runner has a number of slots, each of which
runs one batch at a time. `RunnerLoad` lists a runner's batches, and matches the task numbers in the runner's results to
them.

A batch usually has one task. It can have several in two cases:

- The batch is *brief*: its tasks are so fast that together they take a few milliseconds.
- Its handler is a batch handler, which takes many tasks in one call.

Each batch also records its *load*, the capacity that its unfinished tasks take up, from which `SchedulerBacklog` keeps
totals. Load is an integer, and `SLOT` is the load of one full slot.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from quorate.executor.scheduling.capacity.program_costs import ProgramsUse
from quorate.executor.scheduling.capacity.snapshot import SLOT
from quorate.executor.scheduling.lanes.handler_queue import HandlerQueue
from quorate.executor.values.task import Form, Lane, Task


class RunnerState(StrEnum):
    """The life cycle of a runner. A draining runner gets no new tasks, and exits when its current ones have ended."""

    STARTING = "starting"
    READY = "ready"
    DRAINING = "draining"
    DOOMED = "doomed"  # the scheduler has ordered it to be killed


@dataclass(slots=True, eq=False)
class SlotBatch:
    """Tasks of one queue that were sent together, numbered from `first`.

    The scheduler classes a handler's tasks as short or long by their measured run time. Only tasks that are known to be
    short can form a brief batch.

    Attributes:
        tasks: The tasks. One that has ended is replaced by `None`, unless the whole batch ended together.
        queued_at_s: When the oldest task was queued.
        sent_s: When the batch was sent.
        estimate_s: The run time that fair scheduling has so far charged to the handler for this batch.
        is_long: The tasks were classed as long when they were sent, or have since turned out to be long.
        is_unknown: The tasks may be long, because too few runs of their handler have been measured.
        is_brief: The batch is expected to end within a few milliseconds, so another may be queued behind it.
        is_recalled: The runner has been asked to give back the tasks that have not started.
        is_lent: The batch's task is waiting for other tasks, and has lent out its slot in the meantime.
        task_load: The load of one short task, which can be a fraction of `SLOT`.
        load: The batch's current load, as counted in the totals of its handler and its lane. It is `task_load` per
            unfinished task, or `SLOT` for the whole batch if `is_long`, `is_unknown`, `is_lent` or `is_call` is set.
        pool_load: The load as counted in the total of its pool of runners, which covers only short work. It equals
            `load`, or 0 if `is_long`, `is_unknown` or `is_lent` is set.
        started_at_s: When the batch is assumed to have started: when it was sent, or when the batch ahead of it ended.
        left: Number of tasks that have not ended.
        form: The type of runner (process, threads or event loop) that the queue used when the batch was sent.
        lane: The class of the tasks (short or long, CPU-bound or I/O-bound) when the batch was sent.
        is_call: The tasks are passed to a batch handler in a single call.
        position: What the queue's limiter needs to recognize the first tasks that it has seen.
    """

    first: int
    tasks: list[Task | None]
    queue: HandlerQueue
    queued_at_s: float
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
    started_at_s: float = field(init=False)
    left: int = field(init=False)
    form: Form = field(init=False)
    lane: Lane = field(init=False)
    is_call: bool = field(init=False)
    position: int = field(init=False)

    def __post_init__(self) -> None:
        self.started_at_s = self.sent_s
        self.left = len(self.tasks)
        self.form = self.queue.form
        self.lane = self.queue.lane
        self.is_call = self.queue.batching is not None
        self.position = self.queue.limiter.position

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
        slots: Number of batches that can run concurrently. If the runner has only brief batches, one more batch per
            slot may be queued behind them.
        slow_batches: Number of its batches that are not brief.
        last_ended: The batch that ended last. If the runner then dies unexpectedly, fair scheduling penalizes that
            batch's handler.
        rss_start_bytes: The resident memory from which growth is measured, or 0 until the next reading sets it.
        grown_since_s: Since when all heartbeats have shown too much growth, or `None` if the last one did not.
        done: Number of finished tasks for each handler.
        busy_cores: How many cores it needed before its last heartbeat, or `None` until it has sent one.
        programs: The queue and the use of each task that had programs at its last heartbeat.
        failed_starts_before: The pool's `failed_starts` when it was started.
        blocked_since_s: When it first reported that its event loop is blocked, or `None` if the loop is running.
    """

    number: int
    form: Form
    slots: int
    started_s: float
    state: RunnerState = RunnerState.STARTING
    is_reniced: bool = False  # its CPU priority has been lowered for long tasks, which cannot be undone
    batches: list[SlotBatch] = field(default_factory=list)
    first_numbers: list[int] = field(default_factory=list)  # each batch's first task number, for binary search
    slow_batches: int = 0
    last_ended: SlotBatch | None = None
    rss_bytes: int = 0
    rss_start_bytes: int = 0
    grown_since_s: float | None = None
    done: dict[str, int] = field(default_factory=dict)
    busy_cores: float | None = None
    programs: Sequence[tuple[HandlerQueue, ProgramsUse]] = ()
    failed_starts_before: int = 0
    blocked_since_s: float | None = None

    @property
    def is_alive(self) -> bool:
        return self.state is RunnerState.READY or self.state is RunnerState.STARTING

    @property
    def busy(self) -> int:
        """The number of slots in use."""
        return min(len(self.batches), self.slots)

    def add(self, batch: SlotBatch) -> None:
        self.batches.append(batch)
        self.first_numbers.append(batch.first)
        if not batch.is_brief:
            self.slow_batches += 1

    def remove(self, batch: SlotBatch) -> None:
        index = self.batches.index(batch)
        del self.batches[index], self.first_numbers[index]
        if not batch.is_brief:
            self.slow_batches -= 1

    def mark_slow(self, batch: SlotBatch) -> None:
        """Mark a batch as no longer brief, so that nothing more is sent behind it."""
        if batch.is_brief:
            batch.is_brief = False
            self.slow_batches += 1

    def tasks(self) -> Iterator[tuple[int, Task]]:
        """Yield `(number, task)` for all unfinished tasks, in ascending order."""
        for batch in self.batches:
            for number, task in enumerate(batch.tasks, batch.first):
                if task is not None:
                    yield number, task

    def find(self, number: int) -> SlotBatch | None:
        """Return the batch that contains this task number, or `None` if there is no such unfinished task."""
        index = bisect_right(self.first_numbers, number) - 1
        if index < 0:
            return None
        batch = self.batches[index]
        offset = number - batch.first
        return batch if offset < len(batch.tasks) and batch.tasks[offset] is not None else None

    def mark_ended(self, numbers: Sequence[int]) -> list[tuple[SlotBatch | None, list[Task | None], bool]]:
        """Mark the tasks with these numbers as ended, and return them in groups, in the order of `numbers`.

        Each group is `(batch, tasks, is_batch_over)`. A batch that is over stays listed until `remove` is called. An
        unknown number yields `(None, [None], False)`. Threads finish in any order, so a batch may appear in several
        groups.
        """
        groups: list[tuple[SlotBatch | None, list[Task | None], bool]] = []
        index, count = 0, len(numbers)
        while index < count:
            number = numbers[index]
            batch = self.find(number)
            if batch is None:
                groups.append((None, [None], False))
                index += 1
                continue
            offset = number - batch.first
            # Tasks usually end in the order in which they were sent, so one slice can take the next numbers, up to the
            # end of the batch. If those numbers are not consecutive, take a single task.
            length = min(len(batch.tasks) - offset, count - index)
            if length > 1 and list(numbers[index : index + length]) != list(range(number, number + length)):
                length = 1
            ended_tasks = batch.tasks[offset : offset + length]
            if length == len(batch.tasks) == batch.left:  # the whole batch ends together
                batch.left = 0
            else:
                batch.tasks[offset : offset + length] = [None] * length
                batch.left -= length - ended_tasks.count(None)
            groups.append((batch, ended_tasks, batch.left == 0))
            index += length
        return groups
