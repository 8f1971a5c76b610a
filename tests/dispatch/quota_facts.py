"""What the named limits allow at one moment, from the runs that the simulated workers have seen."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, NamedTuple

from quorate.executor import Limit
from tests.dispatch.scenario import LIMITED, TENANT_LIMIT, Submit

if TYPE_CHECKING:
    from tests.dispatch.world import World

PER_TENANT = Limit("tenant", concurrency=TENANT_LIMIT, scope="tenant")  # the operator's `tenant:` limit on LIMITED
UNUSED_SHARE = 0.07  # of a rate's period, as docs/operate/limits.md states


class Subject(NamedTuple):
    """A limit, and the node or tenant that has its own count of it."""

    limit: Limit
    part: str


class QuotaFacts:
    """A concurrency limit counts the runs that have started in the last `recent_s` too.

    `waiting` has the tasks that nothing but a limit or a worker may hold back. One that does not fit may reserve the
    free units of its limits, which are then `contended`. If its tenant's own limit is full, it reserves only that.
    """

    def __init__(self, world: World, waiting: Iterable[Submit], recent_s: float) -> None:
        self._world, self._checker = world, world.invariants.limits
        self._subjects: dict[tuple[str, str, str], list[Subject]] = {}
        self._used: Counter[Subject] = Counter()
        running = {id(self._checker._latest[run.key, run.node]) for run in world.invariants.runs}
        for start in self._checker.starts:
            for subject in self.subjects(start.task, start.node):
                counted_s = recent_s + subject.limit.period_s * (1 + UNUSED_SHARE)
                if world.now - start.at_s < counted_s or (id(start) in running and not subject.limit.per):
                    self._used[subject] += self._units(start.task, subject)
        self.contended: set[Subject] = set()
        tasks = [(task, node.name) for task in waiting if self.subjects(task, "") for node in world.runners()]
        known = -1
        while known < len(self.contended):  # a task behind a reservation may make one of its own
            known = len(self.contended)
            for task, node in tasks:
                full = list(self._full(task, node))
                own = [subject for subject in full if subject.limit.scope == "tenant"]
                self.contended.update(own or (self.subjects(task, node) if full else ()))

    def subjects(self, task: Submit, node: str) -> list[Subject]:
        if (name := (task.handler, task.tenant, node)) not in self._subjects:
            limits = self._checker.limits_of(task) if task.handler in self._world.handlers else []
            limits += [PER_TENANT] * (task.handler == LIMITED and bool(task.tenant))
            parts = {"cluster": "", "node": node, "tenant": task.tenant}
            self._subjects[name] = [Subject(each, parts[each.scope]) for each in limits]
        return self._subjects[name]

    def size(self, subject: Subject) -> int:
        return self._checker.size(subject.limit, subject.part)

    def fits(self, task: Submit, node: str) -> bool:
        return not any(self._full(task, node))

    def is_scarce(self, subject: Subject, task: Submit) -> bool:
        is_paused = self._world.operator.pausing.is_paused(subject.limit, task.tenant)
        is_full = self._used[subject] + self._units(task, subject) > self.size(subject)
        return is_full or is_paused or subject in self.contended

    def _full(self, task: Submit, node: str) -> Iterator[Subject]:
        return (subject for subject in self.subjects(task, node) if self.is_scarce(subject, task))

    def _units(self, task: Submit, subject: Subject) -> int:
        return min(task.cost, self.size(subject)) if subject.limit.weighted else 1
