"""Celery's worker, as the session in its connector sees it: an executor whose tasks become messages on a link.

Celery cannot be relied on to stop a task, because a pool may be unable to, or its main process may be busy. The
connector therefore kills the pool's process if a task outlasts its interruption. `guard.py` enforces the lease.
"""

from __future__ import annotations

import math
import os
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from heapq import nsmallest

from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.prefetched import LANE, Delivery, Prefetched
from quorate.cluster.celery_apps.consumer.programs import kill_pool_process, programs_of
from quorate.cluster.celery_apps.consumer.run_counts import RunCounts
from quorate.cluster.celery_apps.consumer.silence import Silence
from quorate.cluster.values.celery_revocations import REVOKED
from quorate.cluster.values.timings import KILL_AFTER_S, LEASE_MARGIN_S
from quorate.cluster.values.workers.handler_patterns import HandlerNames
from quorate.cluster.worker.worker import Worker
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
    Reason,
    SourceStatistics,
    Status,
    Task,
    TaskPlace,
)
from quorate.executor.internal_api import RunningTask, is_suspended, kill_trees

CELERY_EXITED = "the Celery worker has exited"


class CeleryExecutor:
    """Implements `WorkerExecutor`. Thread-safe.

    Args:
        celery_pid: Celery's main process, which is the connector's parent.
        start: Celery's settings.
        send: Sends a message to Celery without waiting.
        guard: The link to the guard.
        worker: Returns the worker that it belongs to.
        on_outcomes, on_capacity: As for an `Executor`.
    """

    failure: str | None = None
    waiting_tasks: tuple[int, ...] = ()

    def __init__(
        self,
        celery_pid: int,
        start: links.Start,
        send: Callable[[links.FromConnector], None],
        guard: links.Link,
        worker: Callable[[], Worker],
        *,
        on_outcomes: Callable[[list[Outcome]], None],
        on_capacity: Callable[[], None],
        **_: object,
    ) -> None:
        self._celery_pid = celery_pid
        self._start = start
        self._send = send
        self._guard = guard
        self._worker = worker
        self._on_outcomes = on_outcomes
        self._on_capacity = on_capacity
        self._changed = threading.Condition()  # never held during a callback, which takes the session's lock
        self._held = Prefetched()
        self._counts = RunCounts()
        self._concurrency = 0
        self._lease = 0, -math.inf
        self._heard_s = -math.inf  # when the node last sent something
        self._owes_heard = False
        self._silence = Silence(time.monotonic())
        self._problem = ""
        self._is_closed = False

    # Celery's messages.

    def receive(self, message: links.ToSession) -> None:
        match message:
            case links.Started():
                self._started(message)
            case links.Ended():
                self._end([message])
            case links.Heartbeat():
                self._silence.end()
            case links.Confirm(since_s=since_s):
                self._confirm(since_s)
            case links.Retried(tag=tag, fault=fault):
                with self._changed:
                    if (delivery := self._held.by_tag.get(tag)) is not None:
                        delivery.retry = fault
            case _:
                with self._changed:
                    self._change_room(message)
                self._on_capacity()

    def _change_room(self, message: links.ToSession) -> None:
        match message:
            case links.Consume(handlers=handlers, order=order):
                self._held.consume(map(Handler.from_fields, handlers), order)
            case links.Prefetch():
                self._held.prefetch, self._concurrency = message.count, message.concurrency
                self._held.counts_running = message.counts_running
            case links.Leave() | links.Close():
                self._held.is_accepting = False
                self._is_closed |= type(message) is links.Close

    def _started(self, message: links.Started) -> None:
        with self._changed:
            if (delivery := self._held.by_tag.get(message.tag)) is None:
                return
            delivery.pid, delivery.started_s = message.pid, time.monotonic()
            self._counts.started(delivery)
            if not message.is_acknowledged:
                return
            self._held.acknowledge(delivery)
        self._worker().acknowledged([delivery.task.seq])
        self._on_capacity()

    def _confirm(self, since_s: float) -> None:
        with self._changed:
            if self._heard_s >= since_s:
                self._send(links.Heard(self._heard_s))
                return
            has_asked, self._owes_heard = self._owes_heard, True
        if not has_asked:
            self._worker().echo()

    def _hear(self, now: float) -> None:
        self._heard_s = now
        if self._owes_heard:
            self._owes_heard = False
            self._send(links.Heard(now))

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
            deliveries, is_closed = list(self._held.by_tag.values()), self._is_closed
            if self._start.cancels_at_loss and now >= self._lease[1] - LEASE_MARGIN_S:
                self._cancel_unacknowledged(now)
        self._judge_silence(now, deliveries, is_celery_alive)
        if not is_celery_alive and any(each.task.lease for each in deliveries):
            kill_trees(programs_of(self._celery_pid, None))
        unreported = []
        for delivery in deliveries:
            is_in_celery = delivery.pid == self._celery_pid
            is_unreported = is_closed and not (is_in_celery and is_celery_alive)
            if delivery.pid and not is_in_celery and (is_unreported or now >= delivery.kill_at_s):
                kill_pool_process(self._celery_pid, delivery.pid, delivery.started_s)
            if is_unreported:
                unreported.append(_unreported(delivery))
        self._end(unreported)

    def _cancel_unacknowledged(self, now: float) -> None:
        running = (each for each in self._held.by_tag.values() if each.pid and each.kill_at_s == math.inf)
        for each in (each for each in running if not each.is_acknowledged):
            each.kill_at_s = now + KILL_AFTER_S
            self._send(links.Stop([each.tag], interrupts=True, status=Status.LOST))

    def _judge_silence(self, now: float, deliveries: Sequence[Delivery], is_celery_alive: bool) -> None:
        """A shutdown or a task may occupy the main process for any time, unless that is suspended."""
        is_busy = any(self._start.is_solo or each.pid == self._celery_pid for each in deliveries)
        self._silence.advance(now)
        if not is_celery_alive or ((is_busy or not self._held.is_accepting) and not is_suspended(self._celery_pid)):
            self._silence.end()
        if (problem := self._silence.problem) != self._problem:
            with self._changed:
                self._problem = problem
                self._held.block(problem)
            self._on_capacity()
        self._worker().report_problem(problem, stays_away=self._silence.gives_up)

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
        """Pass the tasks to Celery. The host counts them itself until the next report, so none is sent now."""
        refused, now = [], time.monotonic()
        with self._changed:
            for task in tasks:
                if (delivery := self._held.add(task, now)) is None:
                    refused.append(Outcome(task.seq, task.key, Status.RETURNED))
                else:
                    call = task.handler, task.arguments, task.attempt, task.metadata == REVOKED, tuple(task.tags)
                    self._send(links.Deliver(delivery.tag, task.key, task.lease, now, *call))
            self._hear(now)
        if refused:
            self._on_outcomes(refused)

    def check(self, tasks: Sequence[Task]) -> None:
        raise AssertionError("none of the declared handlers has a check")

    def hold(self, lease: int, until_s: float) -> None:
        with self._changed:
            before, self._lease = self._lease, (lease, until_s)
            if before[0] != lease:  # that session has been closed
                self._guard.send(links.Lease(before[0], -math.inf))
            if before != self._lease:
                self._guard.send(links.Lease(lease, until_s))
            self._hear(time.monotonic())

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

    def reasons(self) -> list[Reason]:
        return []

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
