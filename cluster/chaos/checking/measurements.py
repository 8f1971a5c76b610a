"""Figures for the report of a chaos run, such as recovery times. They do not decide whether it passed.

A chaos run injects faults into a cluster under load, and its `History` records the submits, the faults and the
*effects* that tasks wrote outside the cluster. A task is identified by its integer `key`, and `work` is its type.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from itertools import accumulate

from quorate.cluster.chaos.checking.history import History, TaskType
from quorate.cluster.chaos.checking.queries import (
    MAY_HAVE_NO_EFFECT,
    executed_orders,
    first_effect_times,
    keys_with_effects,
    may_be_lost,
    orders_at_risk,
)


def recovery_times(history: History) -> list[float]:
    """Return each fault's recovery time: the seconds from its end until all tasks due by then had run.

    Tasks that never ran are ignored here, because the checkers report them.
    """
    first_run = first_runs(history)
    # (due time, first run) of each task, ordered by due time.
    tasks = sorted((submit.accepted_s + submit.delay_s, first_run.get(submit.key, 0.0)) for submit in history.accepted)
    # `latest[n]` is the time by which the first n tasks had all run.
    latest = list(accumulate((run_s for _, run_s in tasks), max, initial=0.0))
    times_s = []
    for fault in history.faults:
        due_count = bisect_right(tasks, (fault.ended_s, math.inf))
        times_s.append(max(0.0, latest[due_count] - fault.ended_s))
    return times_s


def first_runs(history: History) -> dict[int, float]:
    """Return each task's first effect time by key, except for slow and backlogged tasks, which are late by design."""
    prompt_effects = (effect for effect in history.effects if effect.work not in (TaskType.SLOW, TaskType.BACKLOGGED))
    return first_effect_times([*prompt_effects, *history.transfers])


def released_backlog(history: History) -> int:
    """Return how many backlogged tasks were still waiting when their rate limit was cleared."""
    ran = {effect.key for effect in history.effects if effect.at_s < history.released_s}
    waiting = (submit for submit in history.accepted if submit.work is TaskType.BACKLOGGED and submit.key not in ran)
    return sum(submit.accepted_s < history.released_s for submit in waiting)


def lost_with_brokers(history: History) -> int:
    """Return how many tasks were lost in broker failovers, counting only those that must leave an effect."""
    with_required_effect = [submit for submit in history.accepted if submit.work not in MAY_HAVE_NO_EFFECT]
    # Outbox tasks are not among the accepted submits, so they are counted by their order number.
    orders = orders_at_risk(history) - executed_orders(history)
    return len(may_be_lost(with_required_effect, history.faults) - keys_with_effects(history)) + len(orders)
