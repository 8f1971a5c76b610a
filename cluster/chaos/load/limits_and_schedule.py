"""Sets up and ends the periodic schedule and the cluster-wide limits of a chaos run.

The *backlog* is a large number of tasks that a rate limit holds back until the faults are over. `effects` is the file
to which each task appends a line, and a `deadline` is a time on the monotonic clock.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path

from quorate.cluster.chaos.checking.history import TaskType
from quorate.cluster.chaos.checking.quotas import SEATS, TOKENS
from quorate.cluster.chaos.load.workload import BACKLOG_PER_MINUTE, LIMIT, read_effects
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.values.errors import QuorateError
from quorate.executor.internal_api import SIZE_MAX

SCHEDULE = "chaos"
BACKLOG_LIMIT = "rate:chaos_backlogged"
POLL_S = 0.5


def add_limits_and_schedule(client: Client, effects: Path) -> None:
    """Set a concurrency limit and the backlog's rate limit, and add a schedule that fires every second."""
    client.set_limit("total:chaos_limited", LIMIT)
    client.set_limit(BACKLOG_LIMIT, BACKLOG_PER_MINUTE)
    client.schedules.add(SCHEDULE, "chaos_tick", [str(effects)], every_s=1, time_argument="fire_time", misfire="all")


def release_backlog(client: Client, deadline: float) -> None:
    """Lift the limits that hold backlogs, retrying until the deadline. On failure, the run reports unfinished tasks."""
    for _ in polling(deadline - time.monotonic(), POLL_S):
        with suppress(QuorateError):
            client.clear_limit(BACKLOG_LIMIT)
            for limit in (TOKENS, SEATS):
                client.set_limit(f"limit:{limit.name}", SIZE_MAX)
            return


def end_schedule(client: Client, effects: Path, deadline: float) -> int | None:
    """Pause the schedule, wait for its tasks, and return its number of firings, or None if no node answered."""
    fired: int | None = None
    is_paused = False
    for _ in polling(deadline - time.monotonic(), POLL_S):
        with suppress(QuorateError):
            if not is_paused:
                client.schedules.pause(SCHEDULE)
                is_paused = True
            [view] = client.schedules.list(SCHEDULE)
            fired = view.fired
            ran = {effect.number for effect in read_effects(effects) if effect.task_type is TaskType.SCHEDULED}
            # `waiting` counts the firings that have not been stored as tasks yet.
            if view.waiting == 0 and len(ran) >= fired:
                break
    return fired
