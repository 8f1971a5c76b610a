"""Runs `async def` handlers concurrently in a worker process, in an event loop on its main thread.

This is the `LOOP` form. The node sends batches of tasks over a socket, and identifies each task by a *number*. Up to
`slots` tasks run at a time. Each has a row in the slot table.

The side thread passes the node's commands into the loop and watches it. If the loop is blocked for five seconds, that
thread dumps all stacks to the process's original stderr. The process's heartbeat then names the blocking task, so that
the node sends no more tasks to this process, and eventually kills it.

If a coroutine, or a thread that it has started, does not stop within five seconds of an *interrupt* (a timeout, a
cancellation or a shutdown), the task is *abandoned*: its outcome is sent and its slot is freed, although it still runs.
If it ends later, the worker reports it to the node as *stopped*.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import heapq
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Any

from quorate.executor.errors import HandlerLoadError, TimeLimitExceeded
from quorate.executor.running.ipc.receiving import receive_bytes
from quorate.executor.running.ipc.slot_table import SLOTS_MAX
from quorate.executor.running.worker_process.calls import Interrupt
from quorate.executor.running.worker_process.forms.coroutine_task import CoroutineTask, LoopServices
from quorate.executor.running.worker_process.forms.task_inbox import TaskInbox
from quorate.executor.running.worker_process.lazy_results import awaited
from quorate.executor.running.worker_process.reporting.result_sender import ABANDON_S
from quorate.executor.running.worker_process.reporting.thread_clocks import ThreadClocks
from quorate.executor.running.worker_process.services import WorkerServices, variables_for
from quorate.executor.values.task import Task

TICK_S = 0.5
STUCK_S = 5.0
UNKNOWN_TASK = -1  # the loop is blocked by a callback, or by an asyncio task that a handler has created
ITERATION_S = 0.02  # the time that the first steps of one iteration should take together


class LoopForm:
    """Runs tasks in an event loop. `blocking_task` is the number of the task that blocks the loop, or 0.

    The side thread calls `recall`, `cancel`, `resize` and `tick`. Everything else runs on the loop's thread.
    """

    tick_interval_s = TICK_S
    is_idle = False  # a callback can block the loop without any task, and only a tick notices that

    def __init__(self, services: WorkerServices, *, slots: int) -> None:
        self.blocking_task = 0
        self._services = services
        self._table = services.slot_table
        self._results = services.results
        self._slots = slots
        self._loop = asyncio.new_event_loop()
        # asyncio's own pool has a few threads, so a few hung calls of `to_thread` would block all name lookups.
        self._loop.set_default_executor(ThreadPoolExecutor(SLOTS_MAX, thread_name_prefix="asyncio"))
        self._variables = copy_context()
        self._inbox = TaskInbox()
        self._shared = LoopServices(
            services=services, inbox=self._inbox, clocks=ThreadClocks(), on_end=self._end, on_timeout=self._on_timeout
        )
        self._pace = StartPace(self._loop, self._inbox, self._start_waiting)
        self._running: dict[int, CoroutineTask] = {}
        self._abandoned: dict[int, CoroutineTask] = {}
        self._free_rows = list(range(SLOTS_MAX))  # a heap of unused rows of the slot table
        self._flush_is_due = False
        self._is_closing = False
        self._finished: asyncio.Future[None] = self._loop.create_future()
        self._pulses = 0  # keeps increasing unless the loop is blocked
        self._pulses_at_last_tick = 0
        self._stalled_ticks = 0  # consecutive ticks at which `_pulses` had not increased

    def check_loop(self) -> None:
        """Raise `HandlerLoadError` if the imports or start hooks have made it impossible to run the loop."""
        with contextlib.suppress(RuntimeError):  # the usual case: no loop is running
            asyncio.get_running_loop()
            raise HandlerLoadError(
                "async handlers cannot run, because a start hook or an import has left an event loop running, as "
                "sync_playwright().start() does: start that library in the handlers that use it"
            )

    def serve(self) -> None:
        """Run tasks until the input is closed and all received tasks have ended."""
        self._variables = copy_context()  # as the start hooks have left them
        self._loop.add_reader(self._services.data_socket, self._receive)
        self._pulse()
        self._loop.run_until_complete(self._finished)
        self._results.flush_and_wait()

    def wait_for(self, awaitable: Any) -> Any:
        """Run a hook's awaitable to completion in the handlers' loop."""

        return self._loop.run_until_complete(awaited(awaitable))

    # For the side thread.

    def recall(self, numbers: list[int]) -> list[int]:
        """Give back those of these tasks that have not started, and return their numbers."""
        with self._inbox.lock:
            recalled = self._inbox.recall(numbers)
        self._loop.call_soon_threadsafe(self._start_waiting)
        return recalled

    def cancel(self, number: int, why: Interrupt) -> None:
        self._loop.call_soon_threadsafe(self._cancel, number, why)

    def resize(self, slots: int) -> None:
        self._slots = slots
        self._loop.call_soon_threadsafe(self._start_waiting)

    def tick(self, now_s: float) -> None:
        """Detect a blocked loop. Counting calls, not seconds, keeps a suspended process from appearing stuck."""
        self._stalled_ticks = self._stalled_ticks + 1 if self._pulses == self._pulses_at_last_tick else 0
        self._pulses_at_last_tick = self._pulses
        if self._stalled_ticks < STUCK_S / TICK_S:
            self.blocking_task = 0
            return
        if not self.blocking_task:
            current = asyncio.current_task(self._loop)
            running = self._running.items()
            culprits = (number for number, task in tuple(running) if task.asyncio_task is current)
            self.blocking_task = next(culprits, UNKNOWN_TASK)
            by_task = "" if self.blocking_task == UNKNOWN_TASK else f" by task {self.blocking_task}"
            print(f"the event loop has been blocked for {STUCK_S:g} s{by_task}", file=sys.__stderr__)
            faulthandler.dump_traceback(file=sys.__stderr__ or 2)

    # In the loop.

    def _receive(self) -> None:
        data = receive_bytes(self._services.data_socket)
        if not data:
            self._loop.remove_reader(self._services.data_socket)
            self._is_closing = True
        for first_number, tasks in self._services.batches(data):
            with self._inbox.lock:
                self._inbox.add(first_number, tasks)
        self._start_waiting()

    def _start_waiting(self) -> None:
        """Start waiting tasks as far as the free slots and the pace allow, and end `serve` if no work is left."""
        with self._inbox.lock:
            waiting = len(self._inbox.waiting)
            starting = self._pace.take(min(self._slots - len(self._running), len(self._free_rows), waiting))
            # A task's resource use is measured exactly only if it runs alone. So a task that starts alone remembers
            # `started_count`: if that is unchanged when the task ends, no other task has run in the meantime.
            started_count_if_alone = self._inbox.started_count if len(starting) == 1 and not self._running else 0
        now_s = time.monotonic()
        for number, fields in starting:
            row = heapq.heappop(self._free_rows)
            self._table.starts[row] = now_s
            self._table.numbers[row] = number
            self._table.last_started = number
            task = self._running[number] = CoroutineTask(self._shared, number, row, fields, started_count_if_alone)
            task.asyncio_task = self._loop.create_task(task.run(), context=self._variables.run(variables_for, fields))
        if starting:
            self._pace.created()
        if self._is_closing and not self._running and not self._inbox.waiting and not self._finished.done():
            self._finished.set_result(None)

    def _end(self, task: CoroutineTask) -> None:
        """Report a finished task's outcome. If it was abandoned, that is already done, so report that it stopped."""
        heapq.heappush(self._free_rows, task.row)
        if self._abandoned.pop(task.number, None) is None:
            task.send_result()
            del self._running[task.number]
            self._table.numbers[task.row] = 0
        else:
            self._results.stopped.append(task.number)
        self._flush_soon()

    def _flush_soon(self) -> None:
        """Schedule one flush for all tasks that end in this loop iteration. The flush also starts waiting tasks."""
        if not self._flush_is_due:
            self._flush_is_due = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_is_due = False
        with contextlib.suppress(OSError):  # the node is gone: the side thread ends the process
            self._results.flush()
        self._start_waiting()

    def _pulse(self) -> None:
        """Advance a counter periodically, from which `tick` sees that the loop is not blocked."""
        self._pulses += 1
        self._loop.call_later(TICK_S / 2, self._pulse)

    def _cancel(self, number: int, why: Interrupt) -> None:
        task = self._running.get(number)
        if task is not None:
            self._interrupt(task, why)

    def _on_timeout(self, task: CoroutineTask) -> None:
        self._interrupt(task, TimeLimitExceeded)

    def _interrupt(self, task: CoroutineTask, why: Interrupt) -> None:
        if task.number in self._running and task.interrupted is None:
            task.interrupt(why)
            self._loop.call_later(ABANDON_S, self._abandon, task)

    def _abandon(self, task: CoroutineTask) -> None:
        """Report the outcome of an interrupted task and free its slot, unless it has ended in the meantime."""
        if self._running.pop(task.number, None) is None:
            return
        assert task.interrupted is not None
        self._abandoned[task.number] = task
        self._table.numbers[task.row] = 0
        self._services.abandon(task.fields)
        self._results.abandon(task.number, task.fields, task.call, task.interrupted, task.blocker, task.capture.take())
        self._flush_soon()


class StartPace:
    """Takes tasks from the inbox in groups, and measures their first steps. `resume` is called after each group.

    A task's first step may block briefly, for example to create an HTTP client. Hundreds of such steps in one iteration
    of the event loop would stall the running tasks for so long that the loop would count as hung.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, inbox: TaskInbox, resume: Callable[[], None]) -> None:
        self._loop = loop
        self._inbox = inbox
        self._resume = resume
        self._step_s: dict[str, float] = {}  # by handler, the mean first step in its last group
        self._group: list[tuple[int, Task]] = []
        self._began_s = 0.0

    def take(self, count_max: int) -> list[tuple[int, Task]]:
        """Return the tasks to start now, or none while a group is starting. The caller holds the inbox's lock."""
        if self._group or count_max <= 0:
            return []
        total_s = 0.0
        while len(self._group) < count_max and total_s < ITERATION_S:
            _, task = numbered = self._inbox.take()
            self._group.append(numbered)
            total_s += self._step_s.get(task.handler, ITERATION_S)
        self._loop.call_soon(self._begin)
        return self._group

    def _begin(self) -> None:
        """Run just before the group's first steps, because the caller created its asyncio tasks after `take`."""
        self._began_s = time.monotonic()

    def created(self) -> None:
        """Record that the asyncio tasks of a group have been created."""
        self._loop.call_soon(self._end)

    def _end(self) -> None:
        step_s = (time.monotonic() - self._began_s) / len(self._group)
        self._step_s.update({task.handler: step_s for _, task in self._group})
        self._group = []
        self._resume()
