"""Combines the ledger's outcomes and the states of unfinished tasks into the counts that a client receives."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from quorate.cluster.values.task import TaskCounts, TaskState
from quorate.consensus import Outcome


def task_counts(ended: Mapping[Outcome, int], unfinished: int, states: Counter[TaskState]) -> TaskCounts:
    """An unfinished task counts as waiting, unless `states` has it as running, retrying or in doubt."""
    in_doubt, retrying, running = states[TaskState.IN_DOUBT], states[TaskState.RETRYING], states[TaskState.RUNNING]
    return TaskCounts(
        done=ended[Outcome.DONE],
        dead=ended[Outcome.DEAD] + ended[Outcome.ABANDONED],
        cancelled=ended[Outcome.CANCELLED],
        expired=ended[Outcome.EXPIRED],
        in_doubt=in_doubt,
        retrying=retrying,
        running=running,
        waiting=unfinished - in_doubt - retrying - running,
    )
