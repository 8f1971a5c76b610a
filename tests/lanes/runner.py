"""A simulated worker for the scheduler simulation. It runs the tasks that it is sent in virtual time.

The forms PROCESS and IO_PROCESS run tasks one at a time, and report up to 2 ms of short tasks together. THREADS and
LOOP run `slots` tasks concurrently.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from quorate.executor.values.task import Form, Task

FLUSH_S = 0.002


@dataclass(slots=True)
class Run:
    """One task in a runner. If `dies` is set, it crashes the process."""

    number: int
    task: Task
    wall_s: float
    dies: bool


@dataclass(slots=True)
class Step:
    """The running task, or several very short tasks that run back to back."""

    runs: list[Run]
    began_s: float
    is_over: bool = False


class SimulatedRunner:
    """`after(delay_s, call)` schedules an event. `answer`, `die` and `leave` report to the simulation."""

    def __init__(
        self,
        number: int,
        form: Form,
        slots: int,
        *,
        after: Callable[[float, Callable[[], None]], None],
        clock: Callable[[], float],
        answer: Callable[[SimulatedRunner, list[Run]], None],
        die: Callable[[SimulatedRunner], None],
        leave: Callable[[SimulatedRunner], None],
    ) -> None:
        self.number = number
        self.form = form
        self.slots = slots
        self.rss_bytes = 50 << 20
        self.is_ready = False
        self.is_gone = False
        self.is_draining = False
        self.has_begun = False
        self.inbox: deque[Run] = deque()
        self.steps: list[Step] = []
        self.unreported: list[Run] = []
        self._after, self._clock = after, clock
        self._answer, self._die, self._leave = answer, die, leave

    def send(self, runs: list[Run]) -> None:
        self.inbox.extend(runs)
        self._start_next()

    def recall(self, numbers: list[int]) -> list[int]:
        wanted = set(numbers)
        back = [run.number for run in self.inbox if run.number in wanted]
        self.inbox = deque(run for run in self.inbox if run.number not in wanted)
        return back

    def drain(self) -> None:
        self.is_draining = True
        self._start_next()

    def running(self) -> list[tuple[int, float]]:
        return [(step.runs[0].number, step.began_s) for step in self.steps]

    def true_runs(self) -> list[tuple[Run, float]]:
        """Return each running task with its start time."""
        return [(step.runs[0], step.began_s) for step in self.steps]

    def stop(self) -> tuple[list[Run], list[Run]]:
        """End the process. Return the runs that had started, including unreported ones, and those that had not."""
        self.is_gone = True
        ran = [*self.unreported, *(step.runs[0] for step in self.steps)]
        unstarted = [run for step in self.steps for run in step.runs[1:]] + list(self.inbox)
        self.steps, self.unreported = [], []
        self.inbox.clear()
        return ran, unstarted

    def _start_next(self) -> None:
        concurrency = 1 if self.form.is_single else self.slots
        while self.inbox and len(self.steps) < concurrency and not self.is_gone:
            runs = [self.inbox.popleft()]
            total_s = runs[0].wall_s
            if self.form.is_single:
                while self.inbox and not runs[-1].dies and total_s + self.inbox[0].wall_s <= FLUSH_S:
                    runs.append(self.inbox.popleft())
                    total_s += runs[-1].wall_s
            step = Step(runs=runs, began_s=self._clock())
            self.steps.append(step)
            self.has_begun = True
            self._after(total_s, lambda step=step: self._end(step))  # type: ignore[misc]
        if self.is_draining and not self.steps and not self.inbox and not self.is_gone:
            self._flush()
            self._leave(self)

    def _end(self, step: Step) -> None:
        if self.is_gone or step not in self.steps:
            return
        if step.runs[-1].dies:
            self.unreported += step.runs[:-1]
            step.runs = step.runs[-1:]
            self._die(self)
            return
        self.steps.remove(step)
        self.unreported += step.runs
        self._start_next()
        self._flush()

    def _flush(self) -> None:
        if self.unreported and not self.is_gone:
            runs, self.unreported = self.unreported, []
            self._answer(self, runs)
