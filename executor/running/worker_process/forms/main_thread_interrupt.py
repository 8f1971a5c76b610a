"""Interrupts the task on the main thread: with a timer at its timeout, or with a signal when it is cancelled.

An *interrupt* raises an exception inside the task, from a signal handler: `TimeLimitExceeded` on SIGALRM, or
`TaskCancelled` or `ShutdownInterrupt` on SIGUSR1. It is raised at most once; if the task swallows it, the node kills
the process.

A signal may arrive after its task has ended, and must not interrupt the next one. So every timeout and cancellation
records the number of its task, and the signal handler compares that with the number of the running task. This is safe
because Python runs signal handlers on the main thread, which cannot switch tasks meanwhile.

Two kinds of task are treated differently:

- A coroutine is first cancelled through asyncio. The exception is raised only if it still runs half a second later.
- A *foreign* handler, such as one in Java or C, cannot receive exceptions. The worker's side thread calls that
  handler's own interrupt function instead.

The side thread calls `cancel` and `tick` with a lock that the main thread needs in order to start a task, so the next
task cannot start during these calls.
"""

from __future__ import annotations

import asyncio
import math
import signal
import threading
import time
from collections.abc import Callable
from types import FrameType
from typing import Any

from quorate.executor.errors import ShutdownInterrupt, TaskCancelled, TimeLimitExceeded
from quorate.executor.handlers.foreign import ForeignError
from quorate.executor.running.worker_process.calls import Interrupt

COROUTINE_GRACE_S = 0.5
INTERRUPTS = (TimeLimitExceeded, TaskCancelled, ShutdownInterrupt)  # the exceptions that an interrupt raises
INTERRUPTED = (*INTERRUPTS, ForeignError)  # the exceptions with which an interrupted task, Python or foreign, ends


class MainThreadInterrupt:
    """The interrupt state of the main thread. Task numbers are positive, and 0 means no task.

    Attributes:
        running: The number of the task that can be interrupted now, or 0. Only the main thread writes it.
        interrupted: The number of the last task that was interrupted.
        why: The exception class with which that task was interrupted.
        is_timer_set: Whether a SIGALRM is scheduled, possibly for an earlier task.
    """

    def __init__(self) -> None:
        self.running = 0
        self.interrupted = 0
        self.why: Interrupt = TaskCancelled
        self.is_timer_set = False
        self._deadline_s = math.inf
        self._armed_number = 0  # the task to which `_deadline_s` and `_foreign_interrupt` apply; see `set_timeout`
        self._cancelled_number = 0  # the task for which `cancel` last sent SIGUSR1
        self._cancel_error: Interrupt = TaskCancelled  # the class that is raised in that task
        self._foreign_interrupt: Callable[[int], None] | None = None  # interrupts the running task, if it is foreign
        self._loop_and_task: tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]] | None = None
        self._main_thread_id = threading.main_thread().ident or 0
        signal.signal(signal.SIGALRM, self._on_timer)
        signal.signal(signal.SIGUSR1, self._on_cancel)

    def cancel(self, number: int, why: Interrupt = TaskCancelled) -> None:
        """Interrupt the task with this number, if it is the one that is running."""
        if self.running != number:
            return
        if self._foreign_interrupt is not None:
            self._interrupt_foreign(why)
        else:
            self._cancel_error, self._cancelled_number = why, number
            signal.pthread_kill(self._main_thread_id, signal.SIGUSR1)

    @property
    def _is_cancel_pending(self) -> bool:
        running = self.running
        return running != 0 and running == self._cancelled_number and running != self.interrupted

    @property
    def has_foreign_deadline(self) -> bool:
        """Whether a foreign handler has a deadline, so that `tick` must be called frequently."""
        return self._foreign_interrupt is not None and self._deadline_s < math.inf

    def tick(self, now_s: float) -> None:
        """Interrupt the running task if it has outlived its deadline or its cancellation.

        A Python task may have missed its signal: one that arrives just before a blocking system call does not wake the
        thread, and a task that calls `signal.alarm` replaces the timer.
        """
        if self._is_cancel_pending:
            signal.pthread_kill(self._main_thread_id, signal.SIGUSR1)
        if self.running == self._armed_number and now_s >= self._deadline_s:
            if self._foreign_interrupt is not None:
                self._interrupt_foreign(TimeLimitExceeded)
            else:
                signal.pthread_kill(self._main_thread_id, signal.SIGALRM)

    def _interrupt_foreign(self, why: Interrupt) -> None:
        """Call the foreign handler's interrupt function, unless its task has already been interrupted."""
        if self._foreign_interrupt is not None and self.interrupted != self._armed_number:
            self.why, self.interrupted = why, self._armed_number
            self._foreign_interrupt(self._main_thread_id)

    def set_timeout(self, timeout_s: float | None, foreign: Callable[[int], None] | None = None) -> None:
        """Set or clear the running task's timeout. `foreign` is the interrupt function of a foreign handler.

        Consecutive short tasks share one timer. A timer that will fire before the new deadline is left running, and
        `_on_timer` then sets it again for the remaining time.
        """
        previous_s, self._foreign_interrupt = self._deadline_s, foreign
        self._deadline_s = math.inf if timeout_s is None else time.monotonic() + timeout_s
        self._armed_number = self.running  # last, so that the previous task's deadline never applies to this one
        if foreign is not None:
            return
        if timeout_s is None:
            if self.is_timer_set:
                self.is_timer_set = False
                signal.setitimer(signal.ITIMER_REAL, 0)
        elif not self.is_timer_set or previous_s > self._deadline_s:
            self._set_timer(timeout_s)

    def _set_timer(self, after_s: float) -> None:
        self.is_timer_set = True
        signal.setitimer(signal.ITIMER_REAL, after_s)

    def attach(self, coroutine: tuple[asyncio.AbstractEventLoop, asyncio.Task[Any]] | None) -> None:
        """Set the asyncio task that an interrupt cancels first, or clear it with `None`."""
        self._loop_and_task = coroutine

    def close(self) -> None:
        """Disable interrupts in a process that a handler has forked."""
        self.running = 0
        self.is_timer_set = False

    def _on_cancel(self, signal_number: int, frame: FrameType | None) -> None:
        if self._is_cancel_pending:
            self._interrupt(self._cancel_error)

    def _on_timer(self, signal_number: int, frame: FrameType | None) -> None:
        """Interrupt the task at its deadline. If the timer was set for an earlier task, set it again."""
        self.is_timer_set = False
        if not self.running or self.running != self._armed_number or self._deadline_s == math.inf:
            return  # no deadline applies; a task that has yet to call `set_timeout` will set the timer there
        remaining_s = self._deadline_s - time.monotonic()
        if remaining_s > 0:
            self._set_timer(remaining_s)
        else:
            self._interrupt(TimeLimitExceeded)

    def _interrupt(self, why: Interrupt) -> None:
        """Raise the interrupt. A coroutine is only cancelled at first, and the timer calls this again if needed."""
        if self.interrupted != self.running:
            self.interrupted, self.why = self.running, why
            if self._loop_and_task is not None:
                loop, task = self._loop_and_task
                loop.call_soon_threadsafe(task.cancel)
                self._deadline_s = time.monotonic() + COROUTINE_GRACE_S
                self._set_timer(COROUTINE_GRACE_S)
                return
        self.running = 0  # so that no further signal interrupts this task
        raise self.why
