"""A priority queue for the tasks of one handler, from which tasks are taken many at a time.

There is a FIFO for each of the four priority *levels*, with 0 as the highest. So that low priorities do not starve, a
task counts as one level higher for every `age_s` that it has waited. Each FIFO has its oldest task in front, so `head`
finds the next task by comparing only those four.

`take` removes a *batch*: a list of tasks that is sent to a worker process in one message. The FIFOs hold chunks of
tasks that arrived together, so taking a batch is a slice and has no cost per task.

Most handlers are then called once per task. A *batch handler* instead receives the whole batch in a single call, so its
queue may hold tasks back until there are enough to fill one. This wait is called *gathering*.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from operator import itemgetter

from quorate.executor.handlers.batch import Batch, size_after
from quorate.executor.scheduling.capacity.limiter import Limiter
from quorate.executor.scheduling.capacity.program_costs import ProgramCosts
from quorate.executor.values.stats import Bottleneck
from quorate.executor.values.task import Form, Lane, Level, Task

BATCH_BYTES_MAX = 1_000_000  # argument bytes per batch; keeps frames and worker buffers small
CALL_BYTES_MAX = 8_000_000  # the same for one call of a batch handler; half of the frame size limit
CHUNK_TASKS_MAX = 4_096  # bounds the memory that a chunk retains for tasks that were already taken
SAME_MOMENT_S = 0.001  # tasks that are offered within this interval share a chunk and its timestamp

UNLIMITED = 1 << 30

_ARGUMENTS = itemgetter(Task._fields.index("arguments"))


@dataclass(slots=True, eq=False)
class Chunk:
    """Tasks that were queued at the same time, `queued_at_s`. Those before `next_index` have been taken."""

    tasks: list[Task]
    queued_at_s: float
    next_index: int = 0


@dataclass(slots=True, eq=False)
class HandlerQueue:
    """The queue of one handler and `kind`.

    The queue itself stores the tasks. Most other attributes are scheduling state that its callers maintain.

    Attributes:
        alone: This queue isolates tasks that may have crashed a process or failed a whole batch. Each gets a process to
            itself or, for a batch handler, runs in a smaller batch.
        form: The type of worker that takes the tasks.
        lane: The class of its tasks: short or long, and CPU-bound or I/O-bound.
        is_unknown: The tasks' run time is unknown, because too few runs have been measured. They may be long.
        is_blocked: The handler is paused or at a limit, so the queue is skipped.
        queued: Number of tasks in all levels.
        key_version: Version of its current entry in the heap that orders the lane's queues, or 0 if it has none.
        running: Number of its tasks that have been sent to workers and have not ended. Tasks in `Form.PROCESS` workers
            are not counted.
        limiter: Adapts the limit on `running` to the service that the tasks call.
        batches: Number of its batches in workers of any form.
        program_costs: What the programs of its tasks need, if they have started any.
        programs_max: The resulting limit on `batches`, for which `programs_bottleneck` is the reason.
        last_used_at_s: When it was last used. A queue that stays empty and unused is removed.
        batching: The size and wait time of a batch handler's calls, or `None` for other handlers.
        gather_gap_s: A batch that is not full starts when no task has arrived for this long, even before its wait time.
        is_gathering: Its tasks are waiting for their batch to fill. `gather` updates this flag.
        gathered_bytes: The size of a batch handler's queued arguments, while they are fewer than a full batch.
        skips_gathering: The next batch starts without gathering. `SchedulerBacklog.trim` sets this when it removes
            surplus tasks from the queue, so that the wait does not start over.
    """

    handler: str
    kind: str
    alone: bool = field(kw_only=True)
    form: Form = field(kw_only=True)
    lane: Lane = field(kw_only=True)
    is_unknown: bool = False
    is_blocked: bool = False
    levels: tuple[deque[Chunk], ...] = field(default_factory=lambda: tuple(deque() for _ in Level))
    queued: int = 0
    key_version: int = 0
    running: int = 0
    batches: int = 0
    limiter: Limiter = field(default_factory=Limiter)
    program_costs: ProgramCosts | None = None
    programs_max: int = UNLIMITED
    programs_bottleneck: Bottleneck = Bottleneck.MEMORY
    last_used_at_s: float = 0.0
    batching: Batch | None = None
    gather_gap_s: float = math.inf
    is_gathering: bool = False
    gathered_bytes: int = 0
    skips_gathering: bool = False

    @property
    def limit(self) -> int:
        """The adaptive limit on `running`."""
        return self.limiter.limit or UNLIMITED

    def add(self, tasks: list[Task], level: int, now: float) -> None:
        chunks = self.levels[level]
        self.queued += len(tasks)
        if self.batching is not None:
            self.gathered_bytes += _argument_bytes(tasks)
        if chunks:
            last = chunks[-1]
            if now - last.queued_at_s < SAME_MOMENT_S and len(last.tasks) < CHUNK_TASKS_MAX:
                last.tasks += tasks
                return
        chunks.append(Chunk(tasks, now))

    def put_back(self, tasks: list[Task], level: int, queued_at_s: float) -> None:
        """Requeue tasks behind older chunks and ahead of chunks that were queued at the same time."""
        chunks = self.levels[level]
        self.queued += len(tasks)
        index = 0
        while index < len(chunks) and chunks[index].queued_at_s < queued_at_s:
            index += 1
        chunks.insert(index, Chunk(tasks, queued_at_s))
        self._recount_gathered()

    def _recount_gathered(self) -> None:
        if self.batching is not None and self.queued < self.batching.size:
            chunks = (chunk for level in self.levels for chunk in level)
            self.gathered_bytes = sum(_argument_bytes(chunk.tasks[chunk.next_index :]) for chunk in chunks)

    def head(self, now: float, age_s: float) -> tuple[int, float, int]:
        """Return `(aged level, queued at, original level)` for the next task. The queue must not be empty."""
        best: tuple[int, float, int] | None = None
        for level, chunks in enumerate(self.levels):
            if chunks:
                queued_at_s = chunks[0].queued_at_s
                key = (max(0, level - int((now - queued_at_s) / age_s)), queued_at_s, level)
                if best is None or key < best:
                    best = key
        assert best is not None, "head of an empty queue"
        return best

    @property
    def stored_s(self) -> float:
        """When the oldest task was stored, before it reached this executor and queue, or 0 if that is unknown.

        Only the first task of each level is considered.
        """
        heads = (chunks[0].tasks[chunks[0].next_index].stored_s for chunks in self.levels if chunks)
        return min(filter(None, heads), default=0.0)

    @property
    def gathers_until_s(self) -> float:
        """The time at which a batch that is not full starts anyway, or 0 if there is no reason to wait."""
        if self.batching is None or self.alone or self.skips_gathering or not 0 < self.queued < self.batching.size:
            return 0.0
        if self.gathered_bytes >= CALL_BYTES_MAX:
            return 0.0
        first_s = min(chunks[0].queued_at_s for chunks in self.levels if chunks)
        last_s = max(chunks[-1].queued_at_s for chunks in self.levels if chunks)
        return min(first_s + self.batching.wait_s, last_s + self.gather_gap_s)

    def gather(self, now: float) -> None:
        """Set `is_gathering` to whether the tasks must still wait for their batch to fill."""
        self.is_gathering = now < self.gathers_until_s

    def take(self, level: int, tasks_max: int) -> tuple[list[Task], float]:
        """Take the oldest tasks of a level, up to `tasks_max` and `BATCH_BYTES_MAX`.

        Return them and the time at which the first was queued. For a batch handler, take the tasks of one call instead.
        """
        chunks = self.levels[level]
        first = chunks[0]
        queued_at_s = first.queued_at_s
        if self.batching is not None:
            return self._take_call(self.batching, level), queued_at_s
        batch = self._take_from_first_chunk(chunks, tasks_max)
        while len(batch) < tasks_max and chunks:
            batch += self._take_from_first_chunk(chunks, tasks_max - len(batch))
        self.queued -= len(batch)
        if len(batch) > 1 and _argument_bytes(batch) > BATCH_BYTES_MAX:
            kept_count = _count_within(batch, BATCH_BYTES_MAX)
            self.put_back(batch[kept_count:], level, queued_at_s)
            batch = batch[:kept_count]
        return batch, queued_at_s

    def _take_call(self, batching: Batch, level: int) -> list[Task]:
        """Take the tasks for one call of a batch handler: first from `level`, and then from the other levels."""
        first = self.levels[level][0]
        # A task with setbacks may be what broke its earlier batches, so `size_after` limits it to a smaller one:
        # for example 100 tasks at first, then 10, then 1. Start with the size that the first task allows.
        size = size_after(batching, setbacks(first.tasks[first.next_index]))
        tasks: list[Task] = []
        for chunks in (self.levels[level], *self.levels):
            while len(tasks) < size and chunks:
                tasks += self._take_from_first_chunk(chunks, size - len(tasks))
        self.queued -= len(tasks)
        kept_count = _count_within(tasks, CALL_BYTES_MAX)
        if self.alone:
            # End the batch before the first task that needs an even smaller one.
            kept_count = next(
                (index for index in range(kept_count) if size_after(batching, setbacks(tasks[index])) < size),
                kept_count,
            )
        if kept_count < len(tasks):
            self.put_back(tasks[kept_count:], level, first.queued_at_s)
        self.skips_gathering = False
        self._recount_gathered()
        return tasks[:kept_count]

    @staticmethod
    def _take_from_first_chunk(chunks: deque[Chunk], tasks_max: int) -> list[Task]:
        chunk = chunks[0]
        end = chunk.next_index + tasks_max
        if end >= len(chunk.tasks):
            chunks.popleft()
            return chunk.tasks[chunk.next_index :] if chunk.next_index else chunk.tasks
        batch = chunk.tasks[chunk.next_index : end]
        chunk.next_index = end
        return batch

    def withdraw(self, unwanted: Callable[[Task], bool]) -> list[Task]:
        """Remove and return the tasks that match `unwanted`."""
        found: list[Task] = []
        for chunks in self.levels:
            for chunk in tuple(chunks):
                kept: list[Task] = []
                count = len(found)
                for task in chunk.tasks[chunk.next_index :]:
                    (found if unwanted(task) else kept).append(task)
                if len(found) > count:
                    chunk.tasks, chunk.next_index = kept, 0
                    if not kept:
                        chunks.remove(chunk)
        self.queued -= len(found)
        self._recount_gathered()
        return found

    def clear(self) -> list[tuple[float, Task]]:
        """Remove all tasks, and return them as `(queued at, task)` pairs."""
        found = [
            (chunk.queued_at_s, task)
            for chunks in self.levels
            for chunk in chunks
            for task in chunk.tasks[chunk.next_index :]
        ]
        for chunks in self.levels:
            chunks.clear()
        self.queued = self.gathered_bytes = 0
        return found


def setbacks(task: Task) -> int:
    """Return how often the task's worker has died or its whole batch has failed."""
    return task.attempt - 1 - task.answered if task.setbacks is None else task.setbacks


def _argument_bytes(tasks: list[Task]) -> int:
    return sum(map(len, map(_ARGUMENTS, tasks)))


def _count_within(batch: list[Task], bytes_max: int) -> int:
    """Return how many leading tasks fit in `bytes_max`, but at least one."""
    total_bytes = 0
    for count, task in enumerate(batch):
        total_bytes += len(task.arguments) + len(task.metadata) + len(task.after)
        if total_bytes > bytes_max:
            return max(1, count)
    return len(batch)
