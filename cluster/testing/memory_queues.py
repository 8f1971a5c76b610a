"""Implements the functions of `node/api/queue_api.py` for an in-memory cluster.

They count and list the unfinished tasks.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from quorate.cluster.node.queues.unfinished_pages import (
    NOT_DELAYED,
    RUNNING,
    WAITING,
    FirstTasks,
    Query,
    state_until_due,
)
from quorate.cluster.testing.memory_tasks import NODE, MemoryTasks, StoredTask
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, tenant_of
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.views import QueuesView, QueueView, RunNowView, UnfinishedPage
from quorate.executor import Handler

IN_DOUBT = TaskState.IN_DOUBT.value


class MemoryQueues:
    """Base of `MemoryCluster`, which provides the attributes. Waiting tasks are listed in the order of their keys."""

    tasks: MemoryTasks
    _handlers: Mapping[str, Handler]
    _now_ms: Callable[[], int]

    def queues(self) -> QueuesView:
        """Count each handler's waiting, running and in-doubt tasks, and report when its oldest waiting task was due."""
        counts, since_ms = Counter[tuple[str, str]](), dict[str, int]()
        for state, task, envelope in self._unfinished():
            counts[envelope.handler, state] += 1
            if state == WAITING:
                since_ms[envelope.handler] = min(since_ms.get(envelope.handler, task.due_ms), task.due_ms)
        queues = tuple(
            QueueView(
                handler=name,
                waiting=counts[name, WAITING],
                running=counts[name, RUNNING],
                in_doubt=counts[name, IN_DOUBT],
                since_ms=since_ms.get(name, 0),
            )
            for name in sorted({*self._handlers, *(name for name, _ in counts)})
        )
        return QueuesView(queues=queues, is_complete=True, counted_ms=self._now_ms())

    def unfinished(
        self, state: str, *, handler: str, tenant: str, with_arguments: bool, cursor: str, limit: int, timeout_s: float
    ) -> UnfinishedPage:
        """Return one page of the tasks in `state`."""
        query = Query.of(state, handler, tenant, with_arguments, cursor, limit)
        views = [
            query.view(task.key, envelope, task.priority, due_ms=0 if state in (WAITING, RUNNING) else task.due_ms)
            for its_state, task, envelope in self._unfinished()
            if its_state == state and query.matches(envelope.handler, tenant_of(envelope.options))
        ]
        collector = FirstTasks(query)  # keeps the tasks that belong on the requested page
        collector.add(replace(view, node=NODE) if state == RUNNING else view for view in views)
        return collector.page()

    def run_now(self, keys: Sequence[int], *, who: str, timeout_s: float) -> list[RunNowView]:
        """Make delayed tasks and retries due now."""
        due = {key for key in set(keys) if self.tasks.make_due(key)}
        return [RunNowView(key=key, error="" if key in due else NOT_DELAYED) for key in keys]

    def _unfinished(self) -> Iterator[tuple[str, StoredTask, Envelope]]:
        """Yield the state, the stored task and the envelope of each unfinished task."""
        for key, task in self.tasks.unfinished.items():
            envelope, state = decode_envelope(task.value), self.tasks.status(key).state
            if state in (TaskState.RUNNING, TaskState.IN_DOUBT):
                yield state.value, task, envelope
            elif task.due_ms > self._now_ms():
                yield state_until_due(envelope), task, envelope  # delayed or retrying
            else:
                yield WAITING, task, envelope
