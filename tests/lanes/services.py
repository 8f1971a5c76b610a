"""Simulates a handler that calls a remote service, in virtual time and with an endless backlog.

Three kinds of caller are compared: a pool of a fixed size, the adaptive limit alone, and the whole scheduler.
"""

from __future__ import annotations

import heapq
import math
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Self

from quorate.executor.handlers.declaration import Handler
from quorate.executor.scheduling.capacity.limiter import Limiter
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.pools.instructions import Send, Start
from quorate.executor.scheduling.scheduler import Scheduler, SchedulerSettings
from quorate.executor.values.task import Sample, Task

SLOTS = 255  # what an event loop offers to long tasks
TICK_S = 0.05
CPU_S = 0.0005

Duration = Callable[[random.Random, float], float]


@dataclass(frozen=True, kw_only=True)
class Service:
    """`duration` and `capacity` receive the time. Excess calls queue or, with `hangs`, are never answered."""

    duration: Duration
    capacity: Callable[[float], float] = lambda now: math.inf
    hangs: bool = False
    timeout_s: float = math.inf


class Calls:
    """The service and the record of its calls. A subclass starts calls in `_turn`."""

    def __init__(self, service: Service, seed: int) -> None:
        self.service, self.now = service, 0.0
        self.successes: list[float] = []  # when each call succeeded
        self.in_flight: list[tuple[float, int]] = []  # sampled on every tick
        self._random, self._ids = random.Random(seed), count(1)
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._open: set[int] = set()
        self._queue: deque[tuple[int, Callable[[bool], None]]] = deque()
        self._served = 0

    def run(self, seconds: float) -> Self:
        self._after(0.0, self._tick)
        while self.now < seconds:
            self.now, _, event = heapq.heappop(self._events)
            event()
            self._turn()
        return self

    def goodput(self, from_s: float, to_s: float) -> float:
        return sum(from_s <= at_s < to_s for at_s in self.successes) / (to_s - from_s)

    def concurrency(self, from_s: float, to_s: float) -> float:
        counts = [calls for at_s, calls in self.in_flight if from_s <= at_s < to_s]
        return sum(counts) / len(counts)

    def _after(self, delay_s: float, event: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now + delay_s, next(self._ids), event))

    def _tick(self) -> None:
        self.in_flight.append((self.now, len(self._open)))
        self._serve()
        self._after(TICK_S, self._tick)

    def _turn(self) -> None:
        raise NotImplementedError

    def _call(self, then: Callable[[bool], None]) -> None:
        self._open.add(call := next(self._ids))
        if self.service.timeout_s < math.inf:
            self._after(self.service.timeout_s, partial(self._end, call, then, False))
        if not (self.service.hangs and self._served >= self.service.capacity(self.now)):
            self._queue.append((call, then))
            self._serve()

    def _serve(self) -> None:
        while self._queue and self._served < self.service.capacity(self.now):
            self._served += 1
            self._after(self.service.duration(self._random, self.now), partial(self._answer, *self._queue.popleft()))

    def _answer(self, call: int, then: Callable[[bool], None]) -> None:
        self._served -= 1
        self._end(call, then, True)
        self._serve()

    def _end(self, call: int, then: Callable[[bool], None], has_succeeded: bool) -> None:
        if call in self._open:
            self._open.remove(call)
            if has_succeeded:
                self.successes.append(self.now)
            then(has_succeeded)


class FixedPool(Calls):
    def __init__(self, service: Service, seed: int, size: int) -> None:
        super().__init__(service, seed)
        self._size = size

    def _turn(self) -> None:
        while len(self._open) < self._size:
            self._call(lambda has_succeeded: None)


class Limited(Calls):
    """Only the `Limiter`, which is ten times faster to simulate than the scheduler."""

    def __init__(self, service: Service, seed: int) -> None:
        super().__init__(service, seed)
        self.limiter = Limiter()

    def _turn(self) -> None:
        self.limiter.update(self.now)
        while len(self._open) < min(SLOTS, self.limiter.limit or SLOTS):
            self._call(partial(self._report, self.limiter.position, self.now))
            self.limiter.started(1, self.now)

    def _report(self, position: int, started_s: float, has_succeeded: bool) -> None:
        self.limiter.ended(1, position, self.now - started_s, self.now)
        self.limiter.succeeded(has_succeeded)


class Scheduled(Calls):
    """The scheduler, with an `async` handler."""

    def __init__(self, service: Service, seed: int) -> None:
        super().__init__(service, seed)
        self._offered = 0
        handlers = {"call": Handler(name="call", is_async=True)}
        self.scheduler = Scheduler(Labels(handlers), handlers, SchedulerSettings(workers=2, cores=2))

    def _turn(self) -> None:
        if self._offered < 2 * SLOTS:
            self.scheduler.offer([Task(next(self._ids), 1, 1, "call", b"") for _ in range(SLOTS)], self.now)
            self._offered += SLOTS
        self.scheduler.tick(self.now)
        for instruction in self.scheduler.instructions(self.now):
            if isinstance(instruction, Start):
                self._after(0.1, partial(self.scheduler.ready, instruction.runner, self.now + 0.1))
            elif isinstance(instruction, Send):
                for number, _ in enumerate(instruction.tasks, instruction.first):
                    self._call(partial(self._report, instruction.runner, number, self.now))

    def _report(self, runner: int, number: int, started_s: float, has_succeeded: bool) -> None:
        self._offered -= 1
        self.scheduler.ended(runner, [number], self.now)
        sample = Sample(self.now - started_s, CPU_S, self.now - started_s - CPU_S)
        self.scheduler.feedback.measured("call", "", [sample], 1, self.now, unsuccessful=not has_succeeded)
