"""The named limits of a chaos run, and their checker. A task's cost and tenant follow from its sequence number."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Iterator

from quorate.cluster.chaos.checking.checkers import Violation
from quorate.cluster.chaos.checking.history import Effect, History, TaskType
from quorate.executor import Limit

# These are tight enough to be reached all the time. They are raised when the faults are over.
TOKENS = Limit("chaos-tokens", rate=4, per="second", weighted=True)
SEATS = Limit("chaos-seats", concurrency=1, scope="tenant")
TENANTS = 2
# The checked window is shorter than the period, because a busy machine delays a handler's first line after its start.
WINDOW_S = 0.6


def cost_of(number: int) -> int:
    return 1 + number % 3


def tenant_of(number: int) -> str:
    return f"tenant-{number % TENANTS}"


def find_over_quota(history: History) -> Iterable[Violation]:
    """Find runs that exceeded a named limit. Interrupted runs left no effect and are not counted."""
    raised_s = history.backlog_released_s or math.inf
    limited = (each for each in history.effects if each.task_type is TaskType.QUOTA and each.began_s < raised_s)
    runs = sorted(limited, key=lambda run: run.began_s)
    return [*_over_rate(history, runs), *_over_concurrency(runs)]


def _over_rate(history: History, runs: list[Effect]) -> Iterator[Violation]:
    """A rate is measured by the nodes' clocks, so it is not checked while one of them is wrong."""
    excused = [
        (fault.began_s - TOKENS.period_s, fault.ended_s + fault.clock_off_s + TOKENS.period_s)
        for fault in history.faults
        if fault.clock_off_s
    ]
    window: deque[Effect] = deque()
    for run in runs:
        if any(first_s <= run.began_s <= last_s for first_s, last_s in excused):
            continue
        window.append(run)
        while window[0].began_s < run.began_s - WINDOW_S:
            window.popleft()
        if (used := sum(cost_of(each.number) for each in window)) > TOKENS.size:
            message = (
                f"{used} units were used by time {run.began_s:.3f}, but the limit is {TOKENS.describe(TOKENS.size)}"
            )
            yield Violation(message, run.key)


def _over_concurrency(runs: list[Effect]) -> Iterator[Violation]:
    previous: dict[str, Effect] = {}
    for run in runs:
        tenant = tenant_of(run.number)
        if tenant in previous and run.began_s < previous[tenant].at_s:
            message = f"two tasks of {tenant} ran concurrently at time {run.began_s:.3f}, but its limit is 1"
            yield Violation(message, previous[tenant].key, run.key)
        previous[tenant] = run
