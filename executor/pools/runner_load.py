"""What a runner holds: batches of tasks, numbered in the order sent.

A batch counts as one occupied place, however many tasks it has: they are brief, and go one after the other (PROCESS) or in no time.
Numbers that end in order, as they mostly do, cost a slice and not a search.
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
    STARTING = "starting"
    READY = "ready"
    DRAINING = "draining"
    DOOMED = "doomed"  # told to be killed


@dataclass(slots=True, eq=False)
class Batch:
    """Tasks of one handler and kind sent together, numbered from `first` on. A task that has ended is None. `left` counts the others.
    `form`, `lane`: as they were when it was sent; the queue may move to another."""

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
    is_lent: bool = False  # its task waits for others
    task_load: int = SLOT  # of each of its tasks while they count as short
    load: int = 0  # its share of `Backlog.loads`
    pool_load: int = 0  # the same for its pool
    began_s: float = field(init=False)
    left: int = field(init=False)
    form: Form = field(init=False)
    lane: Lane = field(init=False)

    def __post_init__(self) -> None:
        self.began_s, self.left = self.sent_s, len(self.tasks)
        self.form, self.lane = self.queue.form, self.queue.lane

    def forget(self) -> None:
        """Nothing of it is open, whatever else is wrong."""
        self.tasks = [None] * len(self.tasks)

    def open_numbers(self) -> list[int]:
        return [number for number, task in enumerate(self.tasks, self.first) if task is not None]


@dataclass(slots=True, eq=False)
class RunnerLoad:
    """What one runner has to do, as the scheduler sees it. `slots`: places for batches that run; as many again may be ahead, if all are
    brief. `done`: how many tasks it did of handlers that wear their runner out."""

    number: int
    form: Form
    slots: int
    started_s: float
    state: RunnerState = RunnerState.STARTING
    is_long: bool = False  # it is niced, which has no way back
    batches: list[Batch] = field(default_factory=list)
    firsts: list[int] = field(default_factory=list)  # of each batch, to find one by a number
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
        at = self.batches.index(batch)
        del self.batches[at], self.firsts[at]
        if not batch.is_brief:
            self.not_brief -= 1

    def slow(self, batch: Batch) -> None:
        """It takes longer than was thought: nothing may be sent behind it."""
        if batch.is_brief:
            batch.is_brief = False
            self.not_brief += 1

    def tasks(self) -> Iterator[tuple[int, Task]]:
        """Number and task of all that is open, ascending."""
        for batch in self.batches:
            for number, task in enumerate(batch.tasks, batch.first):
                if task is not None:
                    yield number, task

    def find(self, number: int) -> Batch | None:
        """The batch with this number, if that number is open."""
        at = bisect_right(self.firsts, number) - 1
        if at < 0:
            return None
        batch = self.batches[at]
        offset = number - batch.first
        return batch if offset < len(batch.tasks) and batch.tasks[offset] is not None else None

    def close(self, numbers: Sequence[int]) -> list[tuple[Batch | None, list[Task | None], bool]]:
        """Takes these numbers out: runs of tasks in the order of `numbers`, each with its batch, and whether the batch is over with it.
        (None, [None], False) for an unknown one. Threads end in any order, so that a batch may come in several runs."""
        runs: list[tuple[Batch | None, list[Task | None], bool]] = []
        at, count = 0, len(numbers)
        while at < count:
            number = numbers[at]
            batch = self.find(number)
            if batch is None:
                runs.append((None, [None], False))
                at += 1
                continue
            offset = number - batch.first
            length = min(len(batch.tasks) - offset, count - at)
            if length > 1 and list(numbers[at : at + length]) != list(range(number, number + length)):
                length = 1
            part = batch.tasks[offset : offset + length]
            if length == len(batch.tasks) == batch.left:
                batch.left = 0
            else:
                batch.tasks[offset : offset + length] = [None] * length
                batch.left -= length - part.count(None)
            runs.append((batch, part, batch.left == 0))
            at += length
        return runs
