"""Follows one message through Celery's `Request`, which reports its start and its end to the main process.

An acknowledgment alone would not do: Celery acknowledges most tasks when they start, and failed ones too. The pools
call these methods on their own threads, and a pool has no hook for them, so they are wrapped on each request.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any

from celery import exceptions
from celery.concurrency import thread
from celery.worker import state

from quorate.cluster.celery_apps.consumer.declarations import has_own_strategy
from quorate.cluster.celery_apps.consumer.links import Ended, Started
from quorate.cluster.celery_apps.messages import OPTIONS
from quorate.cluster.values.celery_endings import RECORDED
from quorate.executor import Fault, Guarantee, RetryLater, Status
from quorate.executor.internal_api import TRACEBACK_CHARS_MAX, class_names, utf8_safe


def failure(tag: int, error: BaseException, traceback: str | None = None) -> Ended:
    """Return the end of a task whose failure Celery has handled, so that only the dead-letter queue is left."""
    return Ended(
        tag,
        Status.FAILED,
        RECORDED + _describe(error),
        traceback and utf8_safe(traceback[-TRACEBACK_CHARS_MAX:]),
        Fault(class_names(type(error)), is_final=True),
    )


def requeued(tag: int, why: str) -> Ended:
    return Ended(tag, Status.FAILED, why, fault=Fault(class_names(RetryLater), after_s=0.0))


def _describe(error: BaseException) -> str:
    try:
        return utf8_safe(f"{type(error).__name__}: {error}"[:TRACEBACK_CHARS_MAX])
    except Exception:
        return type(error).__name__


def _queues_in_process(pool: Any) -> bool:
    """Return whether the pool has a queue of its own, but calls `on_accepted` where an exception prevents the task."""
    return bool(pool.is_green) or isinstance(pool, thread.TaskPool)


class FollowedRequest:
    """`started` and `end` report to the connector. `end` ignores all calls but the first.

    Attributes:
        is_submitted: Whether it has been passed to the pool. A task's own `Strategy` may never do that.
        is_revoked: Whether Celery has been told to terminate the running task.
    """

    def __init__(
        self, tag: int, request: Any, pool: Any, started: Callable[[Started], None], end: Callable[[Ended], None]
    ) -> None:
        self.is_revoked = False
        self._tag = tag
        self._request = request
        self._pool = pool
        self._started = started
        self._end = end
        self._gate = threading.RLock()  # decides between a start and a withdrawal; a signal handler may withdraw
        self._has_passed_gate = False
        self.is_submitted = self._is_withdrawn = self._is_stopped = self._is_requeued = False
        for name, wrapper in self._wrappers().items():
            setattr(request, name, partial(wrapper, getattr(request, name)))

    def _wrappers(self) -> dict[str, Callable[..., Any]]:
        return {
            "execute_using_pool": self._execute_using_pool,
            "on_accepted": self._on_accepted,
            "on_success": self._on_success,
            "on_failure": self._on_failure,
            "on_timeout": self._on_timeout,
            "reject": self._reject,
        }

    @property
    def has_started(self) -> bool:
        return self._request.time_start is not None

    def release(self) -> None:
        """Break the reference cycles, because Celery keeps requests in weak sets."""
        for name in () if self._is_withdrawn else self._wrappers():
            vars(self._request).pop(name, None)

    def stop(self, *, interrupts: bool) -> None:
        """Hand the task back if it can still be kept from starting, and otherwise interrupt it if asked to."""
        with self._gate:
            self._is_withdrawn = not (self._has_passed_gate or has_own_strategy(self._request.task))
        if self._is_withdrawn:
            state.task_ready(self._request)
            self._end(Ended(self._tag, Status.RETURNED))
        elif interrupts:
            self._is_stopped = True
            self._interrupt()

    def _interrupt(self) -> None:
        if self.has_started:
            with suppress(NotImplementedError):  # the thread pool
                self._pool.terminate_job(self._request.worker_pid, signal.SIGTERM)

    # The wrappers, which get the request's own method first.

    def _execute_using_pool(self, execute: Callable[..., Any], *args: Any, **options: Any) -> Any:
        if self._is_withdrawn or not (_queues_in_process(self._pool) or self._pass_gate()):
            state.task_ready(self._request)
            raise exceptions.TaskRevokedError(self._request.id)  # frees its slot
        self.is_submitted = True
        return execute(*args, **options)

    def _pass_gate(self) -> bool:
        with self._gate:
            self._has_passed_gate = not self._is_withdrawn
            return self._has_passed_gate

    def _on_accepted(self, on_accepted: Callable[..., Any], pid: int, *args: Any, **options: Any) -> None:
        if _queues_in_process(self._pool) and (self._is_withdrawn or self._request.revoked() or not self._pass_gate()):
            raise import_module("greenlet").GreenletExit if self._pool.is_green else exceptions.TaskRevokedError
        task = self._request.task
        is_repeatable = (
            task.acks_late or (getattr(task, OPTIONS, None) or {}).get("guarantee") == Guarantee.AT_LEAST_ONCE
        )
        self._started(Started(self._tag, os.getpid() if self._pool.is_green else pid, not is_repeatable))
        on_accepted(pid, *args, **options)
        if self._is_stopped:
            self._interrupt()

    def _reject(self, reject: Callable[..., Any], requeue: bool = False) -> None:
        self._is_requeued |= bool(requeue) and not self._request.acknowledged
        reject(requeue=requeue)

    def _on_success(self, on_success: Callable[..., Any], outcome: Any, *args: Any, **options: Any) -> None:
        has_failed, _, run_s = outcome
        if has_failed:
            on_success(outcome, *args, **options)  # calls `on_failure`
        elif run_s is None and (self._is_stopped or self.is_revoked):  # the gevent pool has killed its greenlet
            self._was_interrupted()
        else:
            try:
                on_success(outcome, *args, **options)
            finally:
                self._end(Ended(self._tag, Status.DONE))

    def _on_failure(self, on_failure: Callable[..., Any], info: Any, *args: Any, **options: Any) -> None:
        if self._is_stopped and not options.get("return_ok"):  # else the task itself has raised
            self._was_interrupted()
            return
        try:
            on_failure(info, *args, **options)
        finally:
            is_wrapped = type(info.exception).__name__ == "ExceptionWithTraceback"
            self._end(self._ending(info.exception.exc if is_wrapped else info.exception, info.traceback))

    def _on_timeout(self, on_timeout: Callable[..., Any], soft: bool, timeout: float) -> None:
        try:
            on_timeout(soft, timeout)
        finally:
            if not soft:
                self._end(self._ending(exceptions.TimeLimitExceeded(timeout), None))

    def _was_interrupted(self) -> None:
        """End the delivery without telling Celery of an outcome, because the task may run again."""
        state.task_ready(self._request)
        self._end(Ended(self._tag, Status.CANCELLED))

    def _ending(self, error: BaseException, traceback: str | None) -> Ended:
        if self.is_revoked:
            return Ended(self._tag, Status.CANCELLED)
        if self._is_requeued:
            return requeued(self._tag, _describe(error))
        if isinstance(error, exceptions.Ignore | exceptions.Retry):  # a retry has been published as a new message
            return Ended(self._tag, Status.DONE, _describe(error))
        if isinstance(error, exceptions.Terminated):  # by a cold shutdown
            return Ended(self._tag, Status.LOST, _describe(error))
        return failure(self._tag, error, traceback)
