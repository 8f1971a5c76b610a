"""One thread of a multithreaded worker process. It runs tasks, and other threads can interrupt it to stop a task.

An *interrupt* is an exception such as `TimeLimitExceeded`, which another thread raises in this one through
`PyThreadState_SetAsyncExc`. It arrives at the next bytecode, which may be just after the handler has returned.
Three rules keep a late interrupt from hitting the reporting code or the next task:

1. An interrupt is sent at most once per task, under the lock, and only while `is_interruptible` is set.
2. When the handler has ended, `_block_interrupts` clears that flag and withdraws an interrupt that has not arrived yet.
3. `run` catches an interrupt that arrives between the handler's end and `_block_interrupts`.

An interrupt is postponed while it could leave a lock held that other tasks need (see `thread_interrupt.py`).
If an interrupted handler fails, the task goes on until the threads that it has started have ended.
"""

from __future__ import annotations

import asyncio
import math
import threading
import time
from collections.abc import Callable
from typing import Any

from quorate.executor.running.worker_process.calls import HandlerCall, Interrupt
from quorate.executor.running.worker_process.forms.main_thread_interrupt import INTERRUPTED, INTERRUPTS
from quorate.executor.running.worker_process.forms.task_inbox import TaskInbox
from quorate.executor.running.worker_process.forms.thread_interrupt import (
    is_at_lock,
    raise_in_thread,
    withdraw_interrupt,
)
from quorate.executor.running.worker_process.reporting.meter import Meter
from quorate.executor.running.worker_process.services import WorkerServices
from quorate.executor.running.worker_process.wrapped_call import wrapped
from quorate.executor.values.task import Sample, Task

_NO_TASK = Task(seq=0, key=0, attempt=0, handler="", arguments=b"")  # until the first `assign`


class TaskThread:
    """A thread and the state of its current task.

    `work` is the thread's main loop, which `threads_form.py` supplies. It calls `run` for each task, and `park` while
    there is none. The thread calls `watch_timeouts` whenever it starts a task that has a timeout.

    Callers of `assign`, `interrupt` and `send_interrupt` must hold the lock of `inbox`.

    Attributes:
        row: The thread's row in the slot table.
        number: The number by which the node identifies the current task.
        task: The current task.
        call: Its handler's function and options, once they have been looked up.
        capture: Collects what the current task prints.
        deadline_s: When the current task times out, on the monotonic clock.
        is_brief: Whether the current task is expected to cost less than a thread switch.
        is_interruptible: Whether the handler is running and can be interrupted.
        interrupted: The interrupt that was requested for the current task, or None.
        interrupted_s: When it was requested.
        is_abandoned: Whether the task ignored its interrupt, so that another thread has replaced this one.
    """

    def __init__(
        self,
        row: int,
        services: WorkerServices,
        inbox: TaskInbox,
        *,
        work: Callable[[TaskThread], None],
        watch_timeouts: Callable[[], None],
    ) -> None:
        self.row = row
        self.number = 0
        self.task = _NO_TASK
        self.call: HandlerCall | None = None
        self.capture = services.output.capture()
        self.deadline_s = math.inf
        self.is_interruptible = False
        self.is_brief = False
        self.is_abandoned = False
        self.interrupted: Interrupt | None = None
        self.interrupted_s = 0.0
        self._services = services
        self._inbox = inbox
        self._watch_timeouts = watch_timeouts
        self._table = services.slot_table
        self._leases = services.leases
        self._lock = inbox.lock
        self._is_interrupt_sent = False
        self._is_alone = False
        self._started_count = 0  # `TaskInbox.started_count` when the current task was assigned
        self._sample: Sample | None = None
        self._wakeup = threading.Lock()  # used as a semaphore: `park` acquires it, and `wake` releases it
        self._wakeup.acquire()
        # It is not a daemon, because the threads that a handler starts would inherit that.
        self._thread = threading.Thread(target=work, args=(self,), name=f"task-{row}", daemon=False)

    def start(self) -> None:
        self._thread.start()

    def park(self) -> None:
        """Block until `wake` is called."""
        self._wakeup.acquire()

    def wake(self) -> None:
        """End one call of `park`. Any thread can call this."""
        self._wakeup.release()

    def assign(self, number: int, task: Task, *, is_alone: bool, is_brief: bool) -> None:
        """Set the thread's next task. `is_alone` means that no other task is running in the process."""
        self.number, self.task, self.call = number, task, None
        self.interrupted, self.deadline_s = None, math.inf
        self._is_interrupt_sent = False
        self._is_alone, self._started_count, self.is_brief = is_alone, self._inbox.started_count, is_brief

    def interrupt(self, why: Interrupt, now_s: float) -> None:
        """Interrupt the current task with `why`, unless it has already been interrupted."""
        if self.interrupted is None:
            self.interrupted, self.interrupted_s = why, now_s
            self.send_interrupt()

    def send_interrupt(self) -> None:
        """Send the requested interrupt, unless it has been sent or must be postponed until a later call."""
        ident = self._thread.ident or 0
        if self.interrupted is None or self._is_interrupt_sent or not self.is_interruptible or is_at_lock(ident):
            return
        self._is_interrupt_sent = True
        if self.call is not None and self.call.interrupt_foreign is not None:
            # A handler in Java or C cannot receive Python exceptions, and has its own function for this.
            self.call.interrupt_foreign(ident)
        else:
            raise_in_thread(ident, self.interrupted)

    def _allow_interrupts(self) -> None:
        """Allow interrupts in this thread. If one was requested before this call, raise it now."""
        with self._lock:
            if self.interrupted is not None:
                raise self.interrupted
            self.is_interruptible = True

    def _block_interrupts(self, *, has_failed: bool) -> None:
        """Block further interrupts, and stop attributing a crash of the process to this task."""
        with self._lock:
            if self.is_interruptible and self._is_interrupt_sent:
                withdraw_interrupt()
            self._is_interrupt_sent = True  # a postponed interrupt must not follow
            if not (has_failed and self.interrupted is not None):
                self._leave()
                return
        self._services.await_stop(self.task)  # no second interrupt is sent, but the thread can still be abandoned
        with self._lock:
            self._leave()

    def _leave(self) -> None:
        self.is_interruptible = False
        self._table.starts[self.row] = 0.0  # no start time means that no task is running in this row
        self._leases.leave(self.row)

    def run(self, number: int, task: Task, meter: Meter) -> None:
        """Run a task and report its result, unless the thread has been abandoned in the meantime."""
        value, self._sample = None, None
        self.capture.task, self.capture.number = task, number
        error: BaseException | None = None
        has_returned = False
        try:
            try:
                self._allow_interrupts()
                value = self._call(number, task, meter)
                has_returned = True
            except BaseException as raised:
                error = raised
            self._block_interrupts(has_failed=error is not None)
        except INTERRUPTS as interrupt:
            # The interrupt arrived between the handler's end and `_block_interrupts`. There is only one per task, so
            # the second call is safe.
            if error is None and not has_returned:  # otherwise the handler's own outcome counts
                error = interrupt
            self._block_interrupts(has_failed=error is not None)
        if self.is_abandoned:
            return
        results, output = self._services.results, self.capture.take()
        if error is None:
            results.succeed(number, task, value, self._sample, output)
        else:
            # A Python handler ends with the interrupt itself, and a Java or C handler with `ForeignError`.
            # `INTERRUPTED` covers both.
            interrupted_by = self.interrupted if isinstance(error, INTERRUPTED) else None
            results.fail(number, task, self.call, error, interrupted_by, self._sample, output)

    def _call(self, number: int, task: Task, meter: Meter) -> Any:
        """Look up the handler, set its deadline, call it and return its value. Only some runs are measured."""
        services = self._services
        self.call = call = services.find_call(self.row, task.handler, task.kind)
        context = services.task_context(number, task, call, lambda: self.interrupted is not None)
        args, kwargs = call.bind(context)
        function = wrapped(call, [task], context.make)
        if task.lease or task.expires_ms:
            # Raises if the task has expired, or the node has lost its lease.
            services.admit(self.row, task.lease, task.expires_ms)
        call.sampler.runs_until_sample -= 1
        is_measured = call.sampler.runs_until_sample <= 0
        if call.timeout_s is not None:
            self.deadline_s = time.monotonic() + call.timeout_s
            self._watch_timeouts()
        if is_measured:
            meter.begin()
        try:
            if call.is_async:
                return asyncio.run(function(*args, **kwargs))
            return function(*args, **kwargs)
        finally:
            if services.fork_guard.is_child:  # the handler called `fork`, and this is the child
                services.fork_guard.exit_child()  # before touching any shared state
            if is_measured:
                # The measurement is exact if no other task ran in the process at any point.
                is_exact = self._is_alone and self._inbox.started_count == self._started_count
                # The process's side thread measures how long threads wait for the GIL (`probe_s`).
                self._sample = meter.end(io_s=context.io_s, probe_s=services.side_thread.probe_s, exact=is_exact)
                call.sampler.add_sample(self._sample, time.monotonic())
            context.end()
