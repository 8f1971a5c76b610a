"""What waits of one handler and kind: four levels, each oldest first, and a level that sinks with age.

Tasks are kept as they came, in chunks of one moment: taking a batch is a slice, so the cost is per batch and not per task. Only the heads
of the four levels are ever compared, because within a level the oldest is in front.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from operator import itemgetter

from quorate.executor.task import Form, Lane, Level, Task

BATCH_BYTES_MAX = 1_000_000  # of arguments: a frame stays far below its limit, a runner's buffer small
CHUNK_TASKS_MAX = 4_096  # taking from a chunk leaves a hole in front of it: bounds what that holds on to
SAME_MOMENT_S = 0.001  # tasks offered one by one share a chunk, so their age is right to this

UNLIMITED = 1 << 30

_ARGUMENTS = itemgetter(Task._fields.index("arguments"))


@dataclass(slots=True, eq=False)
class Chunk:
    """Tasks queued at one moment; those before `at` are taken."""

    tasks: list[Task]
    queued_s: float
    at: int = 0


@dataclass(slots=True, eq=False)
class HandlerQueue:
    """`form`: of the runners that take it. `alone`: for tasks that run in a process of their own, whatever the handler's form. The lane
    queue keeps `stamp` and the flags.

    `running` counts its tasks in threads and event loops, `limit` is the measured bound of that; `batches` counts what is in any runner.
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
    stamp: int = 0
    running: int = 0
    batches: int = 0
    limit: int = UNLIMITED
    used_s: float = 0.0

    def add(self, tasks: list[Task], level: int, now: float) -> None:
        chunks = self.levels[level]
        self.queued += len(tasks)
        if chunks:
            last = chunks[-1]
            if now - last.queued_s < SAME_MOMENT_S and len(last.tasks) < CHUNK_TASKS_MAX:
                last.tasks += tasks
                return
        chunks.append(Chunk(tasks, now))

    def put_back(self, tasks: list[Task], level: int, queued_s: float) -> None:
        """Where they came from: behind what is older, before what came at the same moment."""
        chunks = self.levels[level]
        self.queued += len(tasks)
        at = 0
        while at < len(chunks) and chunks[at].queued_s < queued_s:
            at += 1
        chunks.insert(at, Chunk(tasks, queued_s))

    def head(self, now: float, age_s: float) -> tuple[int, float, int]:
        """(level now, since when it waits, its own level) of the task that goes first. There must be one."""
        best: tuple[int, float, int] | None = None
        for level, chunks in enumerate(self.levels):
            if chunks:
                queued_s = chunks[0].queued_s
                key = (max(0, level - int((now - queued_s) / age_s)), queued_s, level)
                if best is None or key < best:
                    best = key
        assert best is not None, "head of an empty queue"
        return best

    @property
    def stored_s(self) -> float:
        """The earliest of what waits, 0 if it is not known."""
        heads = (chunks[0].tasks[chunks[0].at].stored_s for chunks in self.levels if chunks)
        return min(filter(None, heads), default=0.0)

    def take(self, level: int, tasks_max: int) -> tuple[list[Task], float]:
        """Up to so many of this level, oldest first, and since when the oldest waits; bounded in bytes too."""
        chunks = self.levels[level]
        first = chunks[0]
        queued_s = first.queued_s
        batch = self._cut(chunks, tasks_max)
        while len(batch) < tasks_max and chunks:
            batch += self._cut(chunks, tasks_max - len(batch))
        self.queued -= len(batch)
        if len(batch) > 1 and sum(map(len, map(_ARGUMENTS, batch))) > BATCH_BYTES_MAX:
            kept = _within(batch, BATCH_BYTES_MAX)
            self.put_back(batch[kept:], level, queued_s)
            batch = batch[:kept]
        return batch, queued_s

    @staticmethod
    def _cut(chunks: deque[Chunk], tasks_max: int) -> list[Task]:
        chunk = chunks[0]
        end = chunk.at + tasks_max
        if end >= len(chunk.tasks):
            chunks.popleft()
            return chunk.tasks[chunk.at :] if chunk.at else chunk.tasks
        batch = chunk.tasks[chunk.at : end]
        chunk.at = end
        return batch

    def withdraw(self, unwanted: Callable[[Task], bool]) -> list[Task]:
        """Takes these out."""
        found: list[Task] = []
        for chunks in self.levels:
            for chunk in tuple(chunks):
                kept: list[Task] = []
                count = len(found)
                for task in chunk.tasks[chunk.at :]:
                    (found if unwanted(task) else kept).append(task)
                if len(found) > count:
                    chunk.tasks, chunk.at = kept, 0
                    if not kept:
                        chunks.remove(chunk)
        self.queued -= len(found)
        return found

    def clear(self) -> list[tuple[float, Task]]:
        """Takes out everything: (queued at, task)."""
        found = [
            (chunk.queued_s, task) for chunks in self.levels for chunk in chunks for task in chunk.tasks[chunk.at :]
        ]
        for chunks in self.levels:
            chunks.clear()
        self.queued = 0
        return found


def _within(batch: list[Task], bytes_max: int) -> int:
    """How many of the first tasks fit; at least one."""
    total_bytes = 0
    for count, task in enumerate(batch):
        total_bytes += len(task.arguments) + len(task.metadata)
        if total_bytes > bytes_max:
            return max(1, count)
    return len(batch)
