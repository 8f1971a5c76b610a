"""Computes the statistics in the report of a chaos run. They do not decide whether the run passed."""

from __future__ import annotations

import math
from bisect import bisect_right
from itertools import accumulate

from quorate.cluster.chaos.checking.history import History, TaskType
from quorate.cluster.chaos.checking.queries import first_effect_times


def recovery_times(history: History) -> list[float]:
    """Return each fault's recovery time: the seconds from its end until all tasks that were due by then had run."""
    first_effect_s = prompt_first_effect_times(history)
    # The (due time, first effect time) of each task, ordered by due time. A task without an entry gets the time 0, so
    # it cannot lengthen a recovery. Lost tasks are reported elsewhere, as violations.
    tasks = sorted(
        (submit.accepted_s + submit.delay_s, first_effect_s.get(submit.key, 0.0)) for submit in history.accepted
    )
    # `all_ran_by_s[n]` is the time by which the first n of these tasks had all run.
    all_ran_by_s = list(accumulate((effect_s for _, effect_s in tasks), max, initial=0.0))
    times_s = []
    for fault in history.faults:
        due_count = bisect_right(tasks, (fault.ended_s, math.inf))
        times_s.append(max(0.0, all_ran_by_s[due_count] - fault.ended_s))
    return times_s


def prompt_first_effect_times(history: History) -> dict[int, float]:
    """Return the time of each task's first effect by key, for the tasks that should take effect promptly.

    The others sleep before their effect, wait for their subtasks or behind a rate limit, or are debounced.
    """
    late_types = {TaskType.SLOW, TaskType.REMOTE, TaskType.RETRIED, TaskType.BACKLOGGED}
    late_types |= {TaskType.FAN_OUT, TaskType.DEBOUNCED, TaskType.QUOTA}
    prompt_effects = (effect for effect in history.effects if effect.task_type not in late_types)
    return first_effect_times([*prompt_effects, *history.transfers])


def count_released_backlog(history: History) -> int:
    """Count the backlogged tasks that were still waiting when the run cleared their rate limit, after the faults."""
    released_s = history.backlog_released_s
    keys_already_run = {effect.key for effect in history.effects if effect.at_s < released_s}
    backlog = (submit for submit in history.accepted if submit.task_type is TaskType.BACKLOGGED)
    return sum(submit.accepted_s < released_s and submit.key not in keys_already_run for submit in backlog)
