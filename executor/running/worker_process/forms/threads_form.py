"""Runs I/O-bound tasks concurrently in one worker process, each task in a thread.

The parent process (the *node*) sends the tasks, each identified by a number. Three kinds of thread work on them:

- The main thread receives the tasks and queues them.
- Up to `slots` task threads take tasks from the queue, oldest first, and run them. Each writes its task's number and
  start time to its row of a table in shared memory, so that the node sees what is running, even after a crash.
- The side thread handles the node's commands and enforces timeouts.

Waking a thread is wasteful for a *brief* task, one that is expected to cost less than a thread switch. So while a
thread is running a brief task, the next brief task is left for that same thread. If the running task turns out to be
slow, the side thread notices the stall within about two milliseconds and wakes another thread.

A timeout, a cancellation or a shutdown interrupts the task's thread. A task that has not stopped five seconds later is
*abandoned*: its outcome is sent to the node, and another thread takes its slot. The node then replaces the process.
"""

from __future__ import annotations

import contextlib
import heapq
import math
import threading
import time
from contextvars import copy_context

from quorate.executor.errors import TimeLimitExceeded
from quorate.executor.running.ipc.slot_table import SLOTS_MAX
from quorate.executor.running.waiting import set_wait_listener
from quorate.executor.running.worker_process.calls import Interrupt
from quorate.executor.running.worker_process.forms.task_inbox import TaskInbox
from quorate.executor.running.worker_process.forms.task_thread import TaskThread
from quorate.executor.running.worker_process.reporting.meter import Meter
from quorate.executor.running.worker_process.reporting.result_sender import ABANDON_S, FLUSH_BYTES
from quorate.executor.running.worker_process.services import WorkerServices, variables_for
from quorate.executor.values.task import Task

TIMEOUT_TICK_S = 0.05  # maximum delay in enforcing a timeout
STALL_S = 0.002  # how long a task or an unsent result may wait for a brief task to end
IDLE_TICK_S = 0.5

NumberedTask = tuple[int, Task]


class ThreadsForm:
    """Runs tasks in a pool of threads. The inbox's lock guards all shared state.

    The main thread runs `serve`, and each task thread runs `_work`. The side thread calls `recall`, `cancel`, `resize`
    and `tick`.
    """

    blocking_task = 0  # for heartbeats: the task that blocks the event loop; always 0, because there is no loop here

    def __init__(self, services: WorkerServices, *, slots: int) -> None:
        self._services = services
        self._results = services.results
        self._table = services.slot_table  # shared with the node; a task number of 0 marks an idle row
        self._inbox = TaskInbox()
        self._lock = self._inbox.lock
        self._waiting = self._inbox.waiting  # the tasks that have not started, oldest first
        self._resolver = services.resolver
        self._slots = slots
        self._threads: set[TaskThread] = set()
        self._parked: list[TaskThread] = []  # idle threads, reused last in, first out for warm caches
        self._running = 0  # the count of running tasks, without abandoned ones
        self._brief_count = 0  # running tasks that are brief
        self._is_checking_stalls = False  # a task or a result is waiting for a brief task to end
        self._started_at_last_tick = 0  # `TaskInbox.started_count` at the side thread's last tick
        self._free_rows = list(range(SLOTS_MAX))  # a heap of unused rows of the slot table
        self._is_checking_timeouts = False  # some task has a timeout or has been interrupted
        self._is_input_closed = False
        self._drained = threading.Event()
        self._variables = copy_context()

    @property
    def tick_interval_s(self) -> float:
        if self._is_checking_stalls:
            return STALL_S
        return TIMEOUT_TICK_S if self._is_checking_timeouts else IDLE_TICK_S

    @property
    def is_idle(self) -> bool:
        return not (self._running or self._waiting or self._is_checking_stalls)

    def serve(self) -> None:
        """Run tasks until the input is closed and all received tasks have ended."""
        self._variables = copy_context()  # as the start hooks have left them
        for first_number, tasks in self._services.receive():
            with self._lock:
                self._inbox.add(first_number, tasks)
                self._wake_another()
            self._start_threads()
        with self._lock:
            self._is_input_closed = True
            self._signal_if_drained()
        self._drained.wait()
        self._results.flush_and_wait()

    def _start_threads(self) -> None:
        """Start threads for the waiting tasks, up to the number of slots."""
        with self._lock:
            idle = len(self._threads) - self._running
            count = min(len(self._waiting) - idle, self._slots - len(self._threads), len(self._free_rows))
            started = [
                TaskThread(
                    heapq.heappop(self._free_rows),
                    self._services,
                    self._inbox,
                    work=lambda thread: self._variables.copy().run(self._work, thread),
                    watch_timeouts=self._start_timeout_checks,
                )
                for _ in range(count)
            ]
            self._threads.update(started)
        for thread in started:
            try:
                thread.start()
            except RuntimeError:  # the system cannot start more threads, so the existing ones do the work
                with self._lock:
                    self._threads.discard(thread)
                    heapq.heappush(self._free_rows, thread.row)
                    if not self._threads:
                        raise

    # For the side thread.

    def recall(self, numbers: list[int]) -> list[int]:
        """Give back those of these tasks that have not started, and return their numbers."""
        with self._lock:
            recalled = self._inbox.recall(numbers)
            self._signal_if_drained()
        return recalled

    def cancel(self, number: int, why: Interrupt) -> None:
        with self._lock:
            for thread in self._threads:
                if thread.number == number:
                    thread.interrupt(why, time.monotonic())
                    self._is_checking_timeouts = True

    def resize(self, slots: int) -> None:
        with self._lock:
            self._slots = slots
            surplus = max(0, len(self._threads) - slots)
            for thread in self._parked[:surplus]:
                thread.wake()  # so that it exits
            del self._parked[:surplus]
        self._start_threads()

    def tick(self, now_s: float) -> None:
        """Interrupt tasks at their timeout, abandon threads that ignore an interrupt, and flush results."""
        with self._lock:
            if self._is_checking_stalls:
                self._check_stall()
            if self._is_checking_timeouts:
                for thread in tuple(self._threads):
                    if not thread.is_interruptible:
                        continue
                    if thread.interrupted is None and now_s >= thread.deadline_s:
                        thread.interrupt(TimeLimitExceeded, now_s)
                    elif thread.interrupted is not None and now_s - thread.interrupted_s >= ABANDON_S:
                        self._abandon(thread)
                    else:
                        thread.send_interrupt()  # in case it was postponed
            self._is_checking_timeouts = any(
                thread.is_interruptible and (thread.interrupted is not None or thread.deadline_s < math.inf)
                for thread in self._threads
            )
        self._start_threads()
        self._results.flush()

    def _abandon(self, thread: TaskThread) -> None:
        """Report the outcome of a task that ignores its interrupt, and remove its thread from the pool."""
        assert thread.interrupted is not None
        self._threads.discard(thread)
        thread.is_abandoned = True
        self._table.numbers[thread.row] = 0
        self._services.abandon(thread.task)  # a thread that waits for a program cannot receive its interrupt
        self._results.abandon(
            thread.number, thread.task, thread.call, thread.interrupted, "thread", thread.capture.take()
        )
        self._release_slot(thread)

    def _check_stall(self) -> None:
        """If no waiting task has started since the last tick, stop treating the running ones as brief."""
        if self._waiting and self._inbox.started_count == self._started_at_last_tick:
            for thread in self._threads:
                if thread.is_brief and thread.call is not None:
                    thread.call.sampler.record_slow_run()  # the handler's next tasks are not brief either
                    self._clear_brief(thread)
            self._wake_another()
        self._started_at_last_tick = self._inbox.started_count
        self._is_checking_stalls = bool(self._waiting)

    # In the task threads.

    def _work(self, thread: TaskThread) -> None:
        """Run tasks until this thread is surplus or abandoned."""
        meter = Meter(is_alone=False)
        # Tell the node when a handler waits for other tasks, so that it can use the slot in the meantime.
        set_wait_listener(lambda is_waiting: self._services.side_thread.post(["waits", thread.number, is_waiting]))
        self._services.output.enter(thread.capture)
        work = self._wait_for_task(thread)
        while work is not None:
            number, task = work
            variables_for(task).run(thread.run, number, task, meter)
            if thread.is_abandoned:
                self._end_abandoned(thread)
                break
            work = self._finish_task(thread) or self._wait_for_task(thread)
        meter.close()

    def _wait_for_task(self, thread: TaskThread) -> NumberedTask | None:
        """Wait for the thread's next task, or return `None` if the thread is surplus and must exit."""
        while True:
            with self._lock:
                if len(self._threads) > self._slots:
                    self._threads.discard(thread)
                    heapq.heappush(self._free_rows, thread.row)
                    self._wake_another()
                    return None
                if self._waiting and not self._defer_to_brief_thread():
                    return self._assign(thread, is_brief=self._is_next_brief())
                self._parked.append(thread)
            thread.park()

    def _assign(self, thread: TaskThread, *, is_brief: bool) -> NumberedTask:
        """Give the oldest waiting task to the thread, and show it as running. The caller holds the lock."""
        number, task = self._inbox.take()
        self._running += 1
        thread.assign(number, task, is_alone=self._running == 1, is_brief=is_brief)
        self._brief_count += thread.is_brief
        self._table.starts[thread.row] = time.monotonic()
        self._table.numbers[thread.row] = number
        self._table.last_started = number
        self._wake_another()
        return number, task

    def _wake_another(self) -> None:
        """Wake an idle thread for the next task, unless that task is left to a thread that is running a brief one."""
        if self._waiting and self._parked and not self._defer_to_brief_thread():
            self._parked.pop().wake()

    def _defer_to_brief_thread(self) -> bool:
        """Return whether the next task is left for a busy thread, and start the stall checks if so.

        That is the case if the next task is brief and some thread is running a brief task.
        """
        if self._brief_count and self._is_next_brief():
            self._start_stall_checks()
            return True
        return False

    def _is_next_brief(self) -> bool:
        _, task = self._waiting[0]
        call = self._resolver.peek(task.handler, task.kind)
        return call is not None and call.sampler.is_brief

    def _start_stall_checks(self) -> None:
        """Make the side thread check every `STALL_S` that the brief tasks are making progress."""
        if not self._is_checking_stalls:
            self._is_checking_stalls = True
            self._services.side_thread.wake()

    def _start_timeout_checks(self) -> None:
        """Make the side thread start checking timeouts."""
        with self._lock:
            was_checking, self._is_checking_timeouts = self._is_checking_timeouts, True
        if not was_checking:
            self._services.side_thread.wake()

    def _finish_task(self, thread: TaskThread) -> NumberedTask | None:
        """Free the slot of the thread's finished task. Return its next task, or `None` if it must wait for one.

        Normally this sends the result and returns `None`. The exception is a brief task that is followed by another
        brief one. As long as at most `FLUSH_BYTES` are unsent, the result is then left for the side thread to send, and
        this thread may take the next task immediately.
        """
        with self._lock:
            self._table.numbers[thread.row] = 0
            was_brief = thread.is_brief
            self._release_slot(thread)
            if was_brief and self._waiting and self._is_next_brief():
                self._start_stall_checks()
                if self._results.unsent_bytes <= FLUSH_BYTES:
                    # Leave the next task if another thread is running a brief one, or if the pool must shrink.
                    may_continue = not self._brief_count and len(self._threads) <= self._slots
                    return self._assign(thread, is_brief=True) if may_continue else None
        self._flush()
        return None

    def _end_abandoned(self, thread: TaskThread) -> None:
        """Report that an abandoned thread has finally stopped, and free its row."""
        with self._lock:
            heapq.heappush(self._free_rows, thread.row)
        self._results.stopped.append(thread.number)
        self._flush()

    def _flush(self) -> None:
        with contextlib.suppress(OSError):  # the node is gone: the side thread ends the process
            self._results.flush()

    def _release_slot(self, thread: TaskThread) -> None:
        self._running -= 1
        self._clear_brief(thread)
        self._signal_if_drained()

    def _clear_brief(self, thread: TaskThread) -> None:
        """Stop counting the thread's task as brief, so that no task waits for this thread."""
        self._brief_count -= thread.is_brief
        thread.is_brief = False

    def _signal_if_drained(self) -> None:
        if self._is_input_closed and not self._running and not self._waiting:
            self._drained.set()
