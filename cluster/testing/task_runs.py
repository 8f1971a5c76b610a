"""Decides when the tasks of an in-memory test cluster run.

By default, a task runs only when the test asks for it. In *eager mode* (`at_once`), it runs as soon as it is due: after
each request, the client calls `take_due` and passes the resulting keys to `run_submitted`.

Blocking and asyncio clients share this logic, so it is written as generators (`Steps`). A generator yields a task to
run, a list of tasks to run as one batch, or a number of seconds to sleep. `drive` or `drive_awaited` performs each
step, and sends the outcomes back.

A handler may itself submit tasks. If handler A submits task B, running B inside A would turn a long chain of tasks into
deep recursion. B is therefore queued in a `_RunScope`, which is open while handlers run, and starts after A returns.
B runs sooner only if A waits for it or asks for its state.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable, Generator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from threading import RLock
from typing import TypeVar

from quorate.cluster.testing.memory_clock import MemoryClock
from quorate.cluster.testing.memory_cluster import MemoryCluster
from quorate.cluster.values.errors import WaitTimeout
from quorate.cluster.values.task import TaskCounts, TaskState
from quorate.executor import LogPart, Outcome, Task
from quorate.executor.internal_api import run_batch_here, run_batch_in_loop, run_here, run_in_loop

POLL_S = 0.001  # polling interval for a task that another thread runs
NOTHING_RUNS = (
    "the task cannot finish, because this in-memory cluster only records tasks; call run_all() or "
    "run(key) on the test client before you wait, or create the client with at_once=True"
)

Result = TypeVar("Result")
Steps = Generator[Task | list[Task] | float, list[Outcome] | None, Result]

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _RunScope:
    """The tasks that this thread or coroutine is running. `queued` holds the tasks that they have submitted."""

    on_log: Callable[[list[LogPart]], None]
    running: set[int] = field(default_factory=set)
    queued: deque[int] = field(default_factory=deque)
    is_open: bool = True  # False once it has ended; a copied context may still refer to it


_scope: ContextVar[_RunScope | None] = ContextVar("quorate_test_runs", default=None)


class TaskRuns:
    """Runs the tasks of `cluster`. `lock` is held for every access to `cluster`, but never while a handler runs."""

    def __init__(self, cluster: MemoryCluster, clock: MemoryClock, lock: RLock, *, at_once: bool) -> None:
        self._cluster = cluster
        self._clock = clock
        self._lock = lock
        self.at_once = at_once
        self._starting: set[int] = set()  # taken from the queue by a caller that is about to run them

    def take_due(self) -> list[int]:
        """Return the keys that have become due in eager mode. The caller must pass them to `run_submitted`.

        Outside a handler, the tasks are about to start. They count as running from now on, so that another thread that
        waits for them does not give up in the meantime.
        """
        with self._lock:
            keys = self._cluster.tasks.take_due() if self.at_once else []
            if _current_scope() is None:
                self._starting.update(keys)
            return keys

    def run_submitted(self, keys: Sequence[int]) -> Steps[None]:
        """Run the keys from `take_due`. If the caller is a handler, queue them to run after it has returned."""
        scope = _current_scope()
        if scope is not None:
            scope.queued.extend(keys)
            return
        try:
            yield from self._run_each(keys)
        finally:
            with self._lock:
                self._starting.difference_update(keys)

    def run_if_in_handler(self, keys: Sequence[int]) -> Steps[None]:
        """Inside a handler, run these tasks now instead of after the handler returns. Elsewhere, do nothing."""
        if (scope := _current_scope()) is not None:
            while scope.queued and self._any_blocked(keys):  # their dependencies may be among the queued tasks
                yield from self._run_each([scope.queued.popleft()])
            yield from self._run_each(keys)

    def _any_blocked(self, keys: Sequence[int]) -> bool:
        with self._lock:
            return any(task.is_blocked for task in filter(None, map(self._cluster.tasks.unfinished.get, keys)))

    def wait_for(self, keys: Sequence[int], timeout_s: float) -> Steps[None]:
        """Wait for these tasks. In eager mode, advance the clock by up to `timeout_s` and run what becomes due."""
        yield from self.run_if_in_handler(keys)
        # The timeout applies to both the cluster's clock and real time.
        until_ms, real_deadline = self._clock.wall_ms() + int(timeout_s * 1000), time.monotonic() + timeout_s
        while self._any_unfinished(keys):
            if self._is_running_elsewhere():
                if time.monotonic() >= real_deadline:
                    return
                yield POLL_S
            elif not self.at_once:
                return
            elif (due_ms := self._next_ms()) is None or due_ms > until_ms:
                self._clock.move_to(until_ms)
                return
            else:
                yield from self._run_each(self._advance_to(due_ms))

    def wait_for_log(self, key: int, after: str, timeout_s: float) -> Steps[None]:
        """Like `wait_for`, but end as soon as the task's log has entries behind the cursor `after`."""
        real_deadline = time.monotonic() + timeout_s
        while timeout_s and self._any_unfinished([key]) and time.monotonic() < real_deadline:
            with self._lock:
                if self._cluster.logs.has_news(key, after):
                    return
            if not self._is_running_elsewhere():
                yield from self.wait_for([key], timeout_s)
                return
            yield POLL_S

    def _logged(self, parts: list[LogPart]) -> None:
        with self._lock:
            self._cluster.logs.add(parts)

    def pause(self, pause_s: float) -> Steps[None]:
        """Let time pass for a caller that is polling. Raises `WaitTimeout` if no task can run meanwhile."""
        if self._is_running_elsewhere():
            yield POLL_S
        elif self.at_once:
            yield from self.advance(pause_s)
        else:
            raise WaitTimeout(NOTHING_RUNS)

    def advance(self, seconds: float) -> Steps[None]:
        """Advance the clock from one due time to the next, running the due tasks in eager mode."""
        until_ms = self._clock.wall_ms() + round(seconds * 1000)
        while (due_ms := self._next_ms()) is not None and due_ms <= until_ms:
            due = self._advance_to(due_ms)
            if self.at_once:
                yield from self._run_each(due)
        self._clock.move_to(until_ms)

    def run_all(self) -> Steps[TaskCounts]:
        """Run all due tasks and the tasks that they submit. Return their counts by current state."""
        keys: set[int] = set()
        while True:
            with self._lock:
                waiting = self._cluster.tasks.waiting()
                if not waiting:
                    key_ranges = [range(key, key + 1) for key in sorted(keys)]
                    counts, _ = self._cluster.count(key_ranges)
                    return counts
            keys.update(waiting)
            yield from self._run_each(waiting)

    def run(self, key: int) -> Steps[None]:
        """Run one task, even if it is not due. Raises `LookupError` for an unknown key."""
        with self._lock:
            if not self._cluster.tasks.has(key):
                raise LookupError(f"task {key} was not submitted to this in-memory cluster")
        yield from self._run_each([key], early=True)

    def _any_unfinished(self, keys: Sequence[int]) -> bool:
        with self._lock:
            unfinished = self._cluster.wait(keys, timeout_s=0.0)  # does not block
            return bool(unfinished)

    def _next_ms(self) -> int | None:
        with self._lock:
            return self._cluster.next_ms()

    def _advance_to(self, due_ms: int) -> list[int]:
        """Move the clock to `due_ms`, fire the schedules, and return the keys that have become due."""
        self._clock.move_to(due_ms)
        with self._lock:
            self._cluster.recurring.fire()
            return self._cluster.tasks.take_due()

    def _is_running_elsewhere(self) -> bool:
        """Return whether another thread or coroutine is running a task."""
        scope = _current_scope()
        with self._lock:
            busy = self._cluster.tasks.running() | self._starting
            return bool(busy if scope is None else busy.difference(scope.running, scope.queued))

    def _run_each(self, keys: Sequence[int], *, early: bool = False) -> Steps[None]:
        """Run these tasks. With `early`, they need not be due.

        The outermost call opens a scope, and also runs the tasks that handlers queue in it.
        """
        scope = _current_scope()
        if scope is not None:
            for key in keys:
                yield from self._run_with_retries(key, scope, early)
            return
        scope = _RunScope(self._logged, queued=deque(keys))
        token = _scope.set(scope)
        try:
            while scope.queued:
                yield from self._run_with_retries(scope.queued.popleft(), scope, early)
        finally:
            scope.is_open = False
            _scope.reset(token)

    def _run_with_retries(self, key: int, scope: _RunScope, early: bool) -> Steps[None]:
        """Run a task, and retry it until it has finished or its next retry is not due yet.

        If the task has a batch handler, the queued tasks that fit into the same batch run with it.
        """
        tasks = self._cluster.tasks
        while True:
            with self._lock:
                self._starting.discard(key)
                if not tasks.is_runnable(key, early=early):
                    return
                handler = tasks.handler_of(key)
                batch = tasks.batch_of(key, scope.queued)  # empty unless the handler takes batches
                keys = batch or [key]
                pending = {each: task for each in keys if (task := tasks.begin_attempt(each)) is not None}
            yield from self._finish_attempts(pending, handler if batch else None, scope)
            with self._lock:
                for status in map(tasks.status, keys):
                    if status.state is TaskState.DEAD:  # pytest shows the log of a failing test
                        _log.warning("task %d of handler %r failed permanently: %s", status.key, handler, status.error)
                self._cluster.recurring.fire()  # a schedule may have waited for the end of this run
                if self.at_once:
                    scope.queued.extend(tasks.take_due())
            early = False  # a retry must be due

    def _finish_attempts(self, pending: dict[int, Task], batch_handler: str | None, scope: _RunScope) -> Steps[None]:
        """Finish one attempt of each task. `batch_handler` is the name of their handler if it takes batches.

        An attempt may take several calls: the handler can be preceded by its check. `pending` has the next call of each
        task, by key.
        """
        tasks = self._cluster.tasks
        while pending:
            # Only calls of the batch handler run together. Checks, which have their own handler names, run alone.
            solo_key = next((key for key, task in pending.items() if task.handler != batch_handler), None)
            pending_keys = list(pending)
            step: Task | list[Task]
            if solo_key is None:
                called_keys = pending_keys
                step = list(pending.values())
            else:
                called_keys = [solo_key]
                step = pending[solo_key]
            scope.running.update(pending_keys)
            try:
                outcomes = yield step
                assert outcomes is not None
            except BaseException:
                with self._lock:
                    for key in pending_keys:
                        tasks.abort_attempt(key)
                raise
            finally:
                scope.running.difference_update(pending_keys)
            with self._lock:
                # `finish_step` returns the task's next call, or None if its attempt is over.
                next_calls = dict(zip(called_keys, map(tasks.finish_step, called_keys, outcomes), strict=True))
            pending = {key: task for key, task in (pending | next_calls).items() if task is not None}


def _current_scope() -> _RunScope | None:
    found = _scope.get()
    return found if found is not None and found.is_open else None


def _on_log() -> Callable[[list[LogPart]], None]:
    scope = _current_scope()
    assert scope is not None, "tasks run only within a scope"
    return scope.on_log


def drive(steps: Steps[Result]) -> Result:
    """Run the steps in this thread and return their result."""
    try:
        step = next(steps)
        while True:
            if isinstance(step, Task):
                step = steps.send([run_here(step, _on_log())])
            elif isinstance(step, list):
                step = steps.send(run_batch_here(step, _on_log()))
            else:
                time.sleep(step)
                step = next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
    finally:
        steps.close()


async def drive_awaited(steps: Steps[Result]) -> Result:
    """Run the steps in the current event loop and return their result."""
    try:
        step = next(steps)
        while True:
            if isinstance(step, Task):
                step = steps.send([await run_in_loop(step, _on_log())])
            elif isinstance(step, list):
                step = steps.send(await run_batch_in_loop(step, _on_log()))
            else:
                await asyncio.sleep(step)
                step = next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
    finally:
        steps.close()
