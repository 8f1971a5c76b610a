"""Computes backpressure for `Executor.room`: how many more tasks a lane wants, based on seconds of queued work.

`slots` is the number of a lane's tasks that can run concurrently.

room = Q - queued, where Q = clamp(slots x BUFFER_S / mean, slots, QUEUE_TASKS_MAX). That is just enough to last until
more tasks can be fetched. A longer queue would hold tasks that another node cannot take and that unfetched tasks cannot
overtake.
"""

from __future__ import annotations

BUFFER_S = 0.5
QUEUE_TASKS_MAX = 2000
# Assumed until a handler is measured. It is low because surplus tasks can be returned, but unfetched tasks cannot
# overtake others.
MEAN_UNKNOWN_S = 0.001


def queue_tasks(*, slots: int, mean_s: float) -> int:
    """Return Q, the target length of a lane's queue."""
    wanted = slots * BUFFER_S / (mean_s or MEAN_UNKNOWN_S)
    return QUEUE_TASKS_MAX if wanted >= QUEUE_TASKS_MAX else int(min(max(wanted, slots, 1), QUEUE_TASKS_MAX))


def room(*, slots: int, mean_s: float, queued: int, blocked: int) -> int:
    """Return how many more tasks a lane wants.

    Tasks that are `blocked` by a limit count only toward `QUEUE_TASKS_MAX`, so they do not keep other tasks out.
    """
    wanted = queue_tasks(slots=slots, mean_s=mean_s)
    return max(0, min(wanted - (queued - blocked), QUEUE_TASKS_MAX - queued)) if queued else wanted


class LaneMean:
    """The decaying mean run time of offered tasks, with a half-life of 200 tasks. It starts at 0.0."""

    __slots__ = ("_weight", "_work_s")

    HALF_LIFE_TASKS = 200.0

    def __init__(self) -> None:
        self._weight = 0.0
        self._work_s = 0.0

    def add(self, tasks: int, mean_s: float) -> None:
        """Record `tasks` offered tasks that are expected to take `mean_s` each."""
        keep = 0.5 ** (tasks / self.HALF_LIFE_TASKS)
        self._weight = self._weight * keep + tasks
        self._work_s = self._work_s * keep + tasks * mean_s

    @property
    def mean_s(self) -> float:
        return self._work_s / self._weight if self._weight else 0.0
