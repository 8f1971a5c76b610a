"""Follows one message through Celery's `Request`, which reports its start and its end to the main process.

An acknowledgment alone would not do: Celery acknowledges most tasks when they start, and failed ones too. The pools
call these methods on their own threads, and a pool has no hook for them, so they are wrapped on each request.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from billiard.pool import ApplyResult
from celery import exceptions
from celery.concurrency import thread
from celery.worker import state

from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.declarations import has_own_strategy
from quorate.cluster.celery_apps.consumer.links import Ended, GuardLink, Link
from quorate.cluster.celery_apps.consumer.programs import programs_of, programs_of_greenlet
from quorate.cluster.celery_apps.consumer.start_gate import StartGate
from quorate.cluster.celery_apps.messages import OPTIONS
from quorate.cluster.celery_apps.publishing import lost_request
from quorate.cluster.values.celery_endings import RECORDED
from quorate.executor import Fault, Guarantee, RetryLater, Status
from quorate.executor.internal_api import TRACEBACK_CHARS_MAX, class_names, kill_trees, utf8_safe

SETTLING_EVENTS = frozenset({"task-retried", "task-succeeded"})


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


@dataclass(frozen=True, slots=True)
class Outlets:
    """Where a session's requests go. `end` reports to the connector, and ignores all calls for a tag but the first."""

    pool: Any
    gate: StartGate
    connector: Link
    guard: GuardLink
    end: Callable[[Ended], None]


class FollowedRequest:
    """The request for the message `run`.

    Attributes:
        is_submitted: Whether it has been passed to the pool. A task's own `Strategy` may never do that.
        is_revoked: Whether Celery has been told to terminate the running task.
    """

    def __init__(self, run: links.Deliver, request: Any, outlets: Outlets) -> None:
        self.is_submitted = self.is_revoked = False
        self._run = run
        self._request = request
        self._outlets = outlets
        self._stopped_as: Status | None = None  # once it has been interrupted
        self._last_event = ""
        self._job: Any = None
        self._is_withdrawn = self._is_requeued = self._has_returned = self._has_ended = False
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
            "send_event": self._send_event,
        }

    @property
    def has_started(self) -> bool:
        return self._request.time_start is not None

    def release(self) -> None:
        """Clean up before the end is reported. That includes the reference cycles, as Celery has requests in weak sets."""
        self._has_ended, run = True, self._run
        if run.lease and self.is_submitted:
            if not self._has_returned:
                kill_trees(self._programs())
            self._outlets.guard.release(run)
        self._outlets.gate.leave(self._request)
        self._job = None
        for name in () if self._is_withdrawn else self._wrappers():
            vars(self._request).pop(name, None)

    def stop(self, status: Status | None) -> None:
        """Hand the task back if it has not reached the pool. Otherwise, given a `status`, interrupt it."""
        self._is_withdrawn = self._was_dropped() or not (self.is_submitted or has_own_strategy(self._request.task))
        if self._is_withdrawn:
            state.task_ready(self._request)
            self._outlets.end(Ended(self._run.tag, Status.RETURNED))
        elif status is not None:
            self._stopped_as = status
            self._interrupt()

    def _was_dropped(self) -> bool:
        """Return whether the pool has discarded the job before any process got it, as when the consumer stops."""
        if isinstance(job := self._job, thread.ApplyResult):
            return bool(job.f.cancelled())
        return (
            isinstance(job, ApplyResult) and job._job not in job._cache and not (self.has_started or job._scheduled_for)
        )

    def _interrupt(self) -> None:
        """Kill the programs last, or the task would take their death for an error of its own."""
        if self.has_started:
            with suppress(NotImplementedError):  # the thread pool
                programs = self._programs()
                self._outlets.pool.terminate_job(self._request.worker_pid, signal.SIGTERM)
                kill_trees(programs)

    def _programs(self) -> list[Any]:
        """Return the task's programs, unless it runs in a thread, whose programs are not told apart from the others."""
        runner = self._request.worker_pid
        if self._outlets.pool.is_green:
            return programs_of_greenlet(runner)
        return [] if runner in (None, os.getpid()) else programs_of(os.getpid(), runner)

    def _watch(self, pid: int) -> None:
        if self._run.lease:
            self._outlets.guard.watch(self._run, pid)

    # The wrappers, which get the request's own method first.

    def _execute_using_pool(self, execute: Callable[..., Any], *args: Any, **options: Any) -> Any:
        if not (self._is_withdrawn or self._outlets.gate.enter(self._request)):
            return None
        self.is_submitted = True  # first, because a signal handler may call `stop` at any moment
        if self._is_withdrawn:
            self._outlets.gate.leave(self._request)
            state.task_ready(self._request)
            raise exceptions.TaskRevokedError(self._request.id)
        self._watch(os.getpid())
        try:
            job = self._job = execute(*args, **options)
        except Exception as error:
            self._left_pool(error)
            raise
        if self._has_ended:
            self._job = None
        elif isinstance(job, thread.ApplyResult):
            job.f.add_done_callback(lambda done: None if done.cancelled() else self._left_pool(done.exception()))
        elif self._outlets.pool.is_green and job is not None:  # the eventlet pool returns nothing
            job.link(lambda done: self._left_pool(done.exception))
        return job

    def _left_pool(self, cause: object) -> None:
        """Report a lost worker, as the prefork pool would, if a pool has ended the task without any outcome."""
        if self._has_ended:
            return
        if self.is_revoked or isinstance(cause, exceptions.TaskRevokedError):
            self._was_interrupted()
        else:
            try:
                raise exceptions.WorkerLostError(repr(cause))
            except exceptions.WorkerLostError:
                self._request.on_failure(ExceptionInfo())

    def _on_accepted(self, on_accepted: Callable[..., Any], pid: int, *args: Any, **options: Any) -> None:
        task, process = self._request.task, os.getpid() if self._outlets.pool.is_green else pid
        is_repeatable = (
            task.acks_late or (getattr(task, OPTIONS, None) or {}).get("guarantee") == Guarantee.AT_LEAST_ONCE
        )
        self._watch(process)
        self._outlets.connector.send(links.Started(self._run.tag, process, not is_repeatable))
        on_accepted(pid, *args, **options)
        if self._stopped_as is not None:
            self._interrupt()

    def _reject(self, reject: Callable[..., Any], requeue: bool = False) -> None:
        self._is_requeued |= bool(requeue) and not self._request.acknowledged
        reject(requeue=requeue)

    def _send_event(self, send_event: Callable[..., Any], type: str, **fields: Any) -> None:
        self._last_event = type
        send_event(type, **fields)

    def _on_success(self, on_success: Callable[..., Any], outcome: Any, *args: Any, **options: Any) -> None:
        if isinstance(outcome, ExceptionInfo):  # a pool in this process has caught a `BaseException`
            self._request.on_failure(outcome)
            return
        has_failed, info, run_s = outcome
        if has_failed is False and run_s is None:  # the gevent pool has killed it; the tracer's flag is a number
            self._was_interrupted()
            return
        self._has_returned = True
        try:
            on_success(outcome, *args, **options)  # calls `on_failure` for most failures
        finally:
            if not self._has_ended:
                self._outlets.end(self._ending_of(info) if has_failed else Ended(self._run.tag, Status.DONE))

    def _on_failure(self, on_failure: Callable[..., Any], info: Any, *args: Any, **options: Any) -> None:
        if not self._has_returned and (self._stopped_as or self._was_killed_by_guard()):
            self._was_interrupted()
            return
        token = lost_request.set(None if self._has_returned else self._request)
        try:
            on_failure(info, *args, **options)
        finally:
            lost_request.reset(token)
            self._outlets.end(self._ending_of(info))

    def _on_timeout(self, on_timeout: Callable[..., Any], soft: bool, timeout: float) -> None:
        try:
            on_timeout(soft, timeout)
        finally:
            if not soft:
                self._outlets.end(self._ending(exceptions.TimeLimitExceeded(timeout), None))

    def _was_killed_by_guard(self) -> bool:
        """Return whether the guard has killed this run, which then counts as interrupted."""
        if self._run.lease and self._outlets.guard.has_killed(self._run):
            self._stopped_as = Status.LOST
        return self._stopped_as is not None

    def _was_interrupted(self) -> None:
        """End the delivery without telling Celery of an outcome, because the task may run again."""
        state.task_ready(self._request)
        self._outlets.end(Ended(self._run.tag, self._stopped_as or Status.CANCELLED))

    def _ending_of(self, info: Any) -> Ended:
        is_wrapped = type(info.exception).__name__ == "ExceptionWithTraceback"
        return self._ending(info.exception.exc if is_wrapped else info.exception, info.traceback)

    def _ending(self, error: BaseException, traceback: str | None) -> Ended:
        """Return the end that matches what Celery has done about an error."""
        tag = self._run.tag
        if self.is_revoked:
            return Ended(tag, Status.CANCELLED)
        if self._is_requeued:
            return requeued(tag, _describe(error))
        # A retry is a new message. After a lost process, Celery may also retry, or find that the result was stored.
        if isinstance(error, exceptions.Ignore | exceptions.Retry) or self._last_event in SETTLING_EVENTS:
            return Ended(tag, Status.DONE, _describe(error))
        if isinstance(error, exceptions.Terminated):  # by a cold shutdown
            return Ended(tag, Status.LOST, _describe(error))
        return failure(tag, error, traceback)
