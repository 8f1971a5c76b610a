"""Between the flow and the executor: a task waits here while as many of its tenant run as may at once (shell around `tenant_queues.py`).

The flow's thread brings tasks and takes those that may begin; another thread asks the ledger meanwhile. What is put aside gives
its claim back and goes to the parked topic, whose reader brings it back when the tenant's others have ended.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from typing import NamedTuple

from quorate.cluster.engine.load.tenant_queues import Allotted, TenantQueues, subject_of
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.values.envelope import decode_envelope, tenant_of
from quorate.executor import Task

LOOK_S = 0.2  # at all that waits


class Sorted(NamedTuple):
    """`aside`: to be put aside. `again`: to be judged again, as operators said something about their handler."""

    runs: list[Task]
    aside: list[Task]
    again: list[Task]


class TenantGate:
    """`rules()`: what operators say now. `record(key)`: of a task that is here. `is_unwanted(key)`: it is being cancelled. `wake`:
    something may begin."""

    def __init__(
        self,
        rules: Callable[[], OperatorRules],
        record: Callable[[int], bytes],
        is_unwanted: Callable[[int], bool],
        wake: Callable[[], None],
    ) -> None:
        self._rules, self._record, self._is_unwanted, self._wake = rules, record, is_unwanted, wake
        self._queues, self._lock = TenantQueues(), threading.Lock()
        self._tasks: dict[int, Task] = {}  # that wait
        self._next_look, self._judged_by = 0.0, rules()
        self.has_news = threading.Event()

    def sort(self, runs: list[Task], session: int, now: float) -> Sorted:
        """What may begin of these and of those that waited. `session`: of this node; what an earlier one has claimed is put aside."""
        rules = self._rules()
        if not (rules.tenants or self._tasks):
            return Sorted(runs, [], [])
        begin: list[Task] = []
        aside: list[Task] = []
        again: list[Task] = []
        with self._lock:
            for task in runs:
                total = rules.tenants.get(task.handler, 0)
                tenant = tenant_of(decode_envelope(self._record(task.key)).options) if total and task.lease else ""
                if not tenant:
                    begin.append(task)
                elif self._queues.add(subject_of(task.handler, tenant), total, task.key, now):
                    self._tasks[task.key] = task
                    self.has_news.set()
                else:
                    aside.append(task)
            if rules is not self._judged_by:
                self._judged_by = rules
                again = self._take(lambda task: not rules.is_plain(task.handler))
            if self._tasks and now >= self._next_look:
                self._next_look = now + LOOK_S
                begin += self._take(lambda task: task.handler not in rules.tenants or self._is_unwanted(task.key))
                late = {*self._queues.late(now)}
                aside += self._take(
                    lambda task: task.key in late or task.lease != session or task.handler in rules.paused
                )
            begin += map(self._tasks.pop, self._queues.begin())
        return Sorted(begin, aside, again)

    def waits(self, key: int) -> bool:
        """For others of its tenant. Any thread."""
        return key in self._tasks

    def ended(self, keys: Iterable[int]) -> None:
        """Runs, in whatever way."""
        if len(self._queues):
            with self._lock:
                if self._queues.remove(keys):
                    self.has_news.set()

    def empty(self) -> list[Task]:
        """All that waits, when the node stops."""
        with self._lock:
            return self._take(lambda _: True)

    def allot(self, allot: Callable[[TenantQueues], Allotted]) -> Allotted:
        """`allot` is called while nothing comes, begins or ends here."""
        with self._lock:
            allotted = allot(self._queues)
        self._wake()
        return allotted

    def close(self) -> None:
        """Without a lease nothing more begins."""
        with self._lock:
            self._queues.stop()

    def _take(self, is_chosen: Callable[[Task], bool]) -> list[Task]:
        """Out of what waits."""
        chosen = [task for task in self._tasks.values() if is_chosen(task)]
        self._queues.remove([task.key for task in chosen])
        for task in chosen:
            del self._tasks[task.key]
        return chosen
