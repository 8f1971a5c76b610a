"""Keeps the newest tasks of a search of the dead-letter queue, whose pages come in the order of the topic."""

from __future__ import annotations

from heapq import nlargest
from operator import attrgetter

from quorate.cluster.values.views import DeadPage, DeadView


class NewestDead:
    """`tasks` are the `limit` newest so far, newest first. `count` is the number of all that matched."""

    def __init__(self, limit: int) -> None:
        self.tasks: list[DeadView] = []
        self.count = 0
        self._limit = limit
        self._seen: set[int | str] = set()  # an unreadable record has no key, so its `place` identifies it

    def add(self, page: DeadPage) -> None:
        new = {name: task for task in page.tasks if (name := task.key or task.place) not in self._seen}
        self._seen.update(new)
        self.count += len(new) + page.omitted
        self.tasks = nlargest(self._limit, [*reversed(new.values()), *self.tasks], key=attrgetter("died_ms"))
