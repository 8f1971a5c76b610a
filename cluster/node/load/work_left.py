"""Estimates the work that is left in a handler's queue, which autoscalers read.

The mean of finished runs says nothing while the first long tasks are still running. The estimate therefore also uses
their age, which is a lower bound of their run time.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from quorate.cluster.node.load.backlog_counts import UNKNOWN_S

# More workers cannot speed up a running task, so it counts for no more than the work at which autoscalers add one.
RUNNING_TASK_S_MAX = 60.0


class RunTotals(NamedTuple):
    """A handler's number of finished runs on one node, and the sum of the ages of its running tasks."""

    finished: int
    running_s: float


def work_left_s(waiting: int, running: int, reports: Iterable[tuple[float, RunTotals | None]]) -> float:
    """Return the seconds that one worker would need for these tasks.

    `reports` has each node's mean run time of the handler, or 0, and its totals, if it has reported them.
    """
    finished, finished_s, running_s = 0, 0.0, 0.0
    for mean_s, totals in reports:
        count, age_s = totals or (1, 0.0)
        running_s += age_s
        if mean_s:
            finished, finished_s = finished + count, finished_s + count * mean_s
    measured_s = finished_s / finished if finished else UNKNOWN_S
    # A running task weighs as much as a finished one, so one stuck task says little about a backlog of short ones.
    task_s = max(measured_s, (finished_s + running_s) / max(1, finished + running))
    return waiting * task_s + running * min(task_s, RUNNING_TASK_S_MAX)
