"""Celery's worker, as the session in its connector sees it: an executor whose tasks become messages on a link.

Celery cannot be relied on to stop a task, because a pool may be unable to, or its main process may be busy. The
connector therefore kills the process of a task that outlasts its interruption, and even Celery's main process if a task
in it would outlast a lease that it needs.
"""

from __future__ import annotations

import logging
import math
import os
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from heapq import nsmallest

import psutil

from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.prefetched import LANE, Delivery, Prefetched
from quorate.cluster.celery_apps.consumer.run_counts import RunCounts
from quorate.cluster.values.celery_revocations import REVOKED
from quorate.cluster.values.timings import KILL_AFTER_S
from quorate.cluster.values.workers.handler_patterns import HandlerNames
from quorate.executor import (
    Capacity,
    ExecutorStatistics,
    Fault,
    Guarantee,
    Handler,
    HandlerRuns,
    Label,
    Lane,
    Limits,
    Outcome,
    SourceStatistics,
    Status,
    Task,
    TaskPlace,
)
from quorate.executor.internal_api import RunningTask

CELERY_EXITED = "the Celery worker has exited"

_log = logging.getLogger(__name__)


class CeleryExecutor:
    """Implements `WorkerExecutor`. Thread-safe.

    Args:
        celery_pid: Celery's main process, which is the connector's parent.
        send: Sends a message to Celery without waiting.
        on_outcomes, on_capacity: As for an `Executor`.
        on_acknowledged: Receives the keys of running tasks that must not be repeated.
    """

    failure: str | None = None
    waiting_tasks: tuple[int, ...] = ()

    def __init__(
        self,
        celery_pid: int,
        send: Callable[[links.FromConnector], None],
        *,
        on_outcomes: Callable[[list[Outcome]], None],
        on_capacity: Callable[[], None],
        on_acknowledged: Callable[[list[int]], None],
        **_: object,
    ) -> None:
        self._celery_pid = celery_pid
        self._send = send
        self._on_outcomes = on_outcomes
        self._on_capacity = on_capacity
        self._on_acknowledged = on_acknowledged
        self._changed = threading.Condition()  # never held during a callback, which takes the session's lock
        self._held = Prefetched()
        self._counts = RunCounts()
        self._concurrency = 0
        self._lease = 0, -math.inf
        self._processes: dict[int, psutil.Process] = {}  # by ID; they notice if an ID is reused
        self._is_closed = False

    # Celery's messages.

    def receive(self, message: links.ToConnector) -> None:
        match message:
            case links.Started():
                self._started(message)
            case links.Ended():
                self._end([message])
            case links.Retried(tag=tag, fault=fault):
                with self._changed:
                    if (delivery := self._held.by_tag.get(tag)) is not None:
                        delivery.retry = fault
            case _:
                with self._changed:
                    self._change_room(message)
                self._on_capacity()

    def _change_room(self, message: links.ToConnector) -> None:
        match message:
            case links.Consume(handlers=handlers):
                self._held.consume(map(Handler.from_fields, handlers))
            case links.Prefetch():
                self._held.prefetch, self._concurrency = message.count, message.concurrency
            case links.Leave() | links.Close():
                self._held.is_accepting = False
                self._is_closed |= type(message) is links.Close

    def _started(self, message: links.Started) -> None:
        with self._changed:
            if (delivery := self._held.by_tag.get(message.tag)) is None:
                return
            delivery.pid, delivery.started_s = message.pid, time.monotonic()
            self._counts.started(delivery)
            self._remember_process(message.pid)
            if not message.is_acknowledged:
                return
            self._held.acknowledge(delivery)
        self._on_acknowledged([delivery.task.seq])
        self._on_capacity()

    def _remember_process(self, pid: int) -> None:
        if pid not in self._processes or not self._processes[pid].is_running():
            self._processes = {each: process for each, process in self._processes.items() if process.is_running()}
            with suppress(psutil.Error):
                self._processes[pid] = psutil.Process(pid)

    def _end(self, endings: Iterable[links.Ended]) -> None:
        outcomes, now = [], time.monotonic()
        with self._changed:
            for ended in endings:
                if (delivery := self._held.by_tag.get(ended.tag)) is not None:
                    outcomes.append(self._outcome(delivery, ended, now))
        if outcomes:
            self._on_outcomes(outcomes)
            with self._changed:
                self._changed.notify_all()

    def _outcome(self, delivery: Delivery, ended: links.Ended, now: float) -> Outcome:
        task, status, fault = delivery.task, ended.status, ended.fault
        run_s = now - delivery.started_s if delivery.pid else 0.0
        self._held.remove(delivery)
        if delivery.pid:
            self._held.mean_s[task.handler] = self._counts.ended(task.handler, status, run_s)
        if delivery.retry is not None and status is not Status.CANCELLED:
            status, fault = Status.FAILED, delivery.retry
        return Outcome(task.seq, task.key, status, None, ended.error, ended.traceback, run_s, fault=fault)

    # The connector's clock.

    def supervise(self) -> None:
        """Kill the processes whose tasks are overdue, and end the deliveries that Celery will not report."""
        now, is_celery_alive = time.monotonic(), os.getppid() == self._celery_pid
        with self._changed:
            (lease, until_s), deliveries = self._lease, list(self._held.by_tag.values())
            is_closed = self._is_closed
        unreported = []
        for delivery in deliveries:
            is_in_celery = delivery.pid == self._celery_pid
            is_unreported = is_closed and not (is_in_celery and is_celery_alive)
            has_lapsed = delivery.task.lease and (delivery.task.lease != lease or now >= until_s - KILL_AFTER_S)
            if has_lapsed or is_unreported or (now >= delivery.kill_at_s and not is_in_celery):
                self._kill(delivery)
            if is_unreported:
                unreported.append(_unreported(delivery))
        self._end(unreported)

    def _kill(self, delivery: Delivery) -> None:
        if (process := self._processes.get(delivery.pid)) is not None and process.is_running():
            if delivery.pid == os.getppid():
                _log.critical("killing the worker: its lease is ending, and task %d has not stopped", delivery.task.key)
            with suppress(psutil.Error):
                process.kill()

    # `WorkerExecutor`

    @property
    def handlers(self) -> Mapping[str, Handler]:
        with self._changed:
            return self._held.declarations()

    def stop(self, grace_s: float, *, interrupt_when: Callable[[], bool]) -> None:
        """Wait until every delivery has ended. Celery decides how long its shutdown takes."""
        with self._changed:
            self._changed.wait_for(lambda: not self._held.by_tag)

    def capacity(self) -> Capacity:
        with self._changed:
            return self._held.capacity(time.monotonic())

    def offer(self, tasks: Sequence[Task]) -> None:
        refused, now = [], time.monotonic()
        with self._changed:
            for task in tasks:
                if (delivery := self._held.add(task, now)) is None:
                    refused.append(Outcome(task.seq, task.key, Status.RETURNED))
                else:
                    is_revoked = task.metadata == REVOKED
                    self._send(links.Deliver(delivery.tag, task.handler, task.arguments, task.attempt, is_revoked))
        if refused:
            self._on_outcomes(refused)
        self._on_capacity()

    def check(self, tasks: Sequence[Task]) -> None:
        raise AssertionError("none of the declared handlers has a check")

    def hold(self, lease: int, until_s: float) -> None:
        self._lease = lease, until_s

    def tune(self, limits: Limits) -> None:
        with self._changed:
            self._held.tune(limits)
        self._on_capacity()

    def return_queued(self, *, handlers: Collection[str] = (), lanes: Collection[Lane] = ()) -> None:
        names = HandlerNames(handlers)
        with self._changed:
            tags = [tag for tag, each in self._held.by_tag.items() if LANE in lanes or each.task.handler in names]
            self._send(links.Stop(tags, interrupts=False))

    def return_or_interrupt(self, seqs: Collection[int], *, kill_after_s: float | None) -> None:
        """As in Celery, a running task is left alone unless it is to be killed."""
        with self._changed:
            deliveries = [self._held.by_key[key] for key in seqs if key in self._held.by_key]
            for each in deliveries if kill_after_s is not None else ():
                each.kill_at_s = min(each.kill_at_s, time.monotonic() + (kill_after_s or 0.0))
            self._send(links.Stop([each.tag for each in deliveries], interrupts=kill_after_s is not None))

    def longest(self, count: int) -> list[RunningTask]:
        now = time.monotonic()
        with self._changed:
            oldest = nsmallest(count, (one for one in self._held.by_tag.values() if one.pid), lambda one: one.started_s)
        return [
            RunningTask(
                key=one.task.key, handler=one.task.handler, kind=one.task.kind, lane=LANE, running_s=now - one.started_s
            )
            for one in oldest
        ]

    def place(self, seq: int, handler: str, kind: str = "") -> TaskPlace:
        with self._changed:
            delivery = self._held.by_key.get(seq)
        if delivery is None or not delivery.pid:
            return TaskPlace(lane=LANE)
        return TaskPlace(running_s=time.monotonic() - delivery.started_s, pid=delivery.pid, lane=LANE)

    def use(self, handlers: Collection[str]) -> Mapping[str, tuple[int, int]]:
        with self._changed:
            return self._held.use(handlers)

    def statistics(self) -> ExecutorStatistics:
        with self._changed:
            return self._counts.statistics(self._held.by_tag.values(), self._concurrency, time.monotonic())

    def runs(self) -> Mapping[str, HandlerRuns]:
        with self._changed:
            return self._counts.runs()

    # Celery has loaded the code, and its pool neither adapts nor labels.

    def start(self, timeout_s: float) -> None:
        pass

    def sources(self) -> Sequence[SourceStatistics]:
        return ()

    def labels(self) -> Sequence[Label]:
        return ()

    def tell(self, labels: Sequence[Label]) -> None:
        pass

    def expect(self, waiting: Mapping[tuple[str, str], int]) -> None:
        pass


def _unreported(delivery: Delivery) -> links.Ended:
    """Return the end of a delivery that Celery has left behind. Without a process, it may have been about to start."""
    if delivery.is_acknowledged or (delivery.pid and delivery.declared.guarantee is Guarantee.AT_MOST_ONCE):
        return links.Ended(delivery.tag, Status.FAILED, CELERY_EXITED, fault=Fault(is_final=True))
    return links.Ended(delivery.tag, Status.DIED if delivery.pid else Status.LOST, CELERY_EXITED)
