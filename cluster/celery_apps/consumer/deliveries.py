"""Passes the connector's messages to Celery's consumer, and tells the connector how each has ended.

A message whose `Request` goes to the pool is followed to the task's end. Any other, as with celery-batches or an
unknown task, ends when it is acknowledged or rejected.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from celery import states
from celery.concurrency import solo
from celery.exceptions import NotRegistered, Reject, WorkerTerminate
from celery.worker import state

from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.declarations import application_code, declarations
from quorate.cluster.celery_apps.consumer.links import Deliver, Ended, GuardLink, Link
from quorate.cluster.celery_apps.consumer.requests import FollowedRequest, Outlets, failure, requeued
from quorate.cluster.celery_apps.consumer.silence import HEARTBEAT_S
from quorate.cluster.celery_apps.consumer.start_gate import StartGate, pool_size
from quorate.cluster.celery_apps.endings import report_ending
from quorate.cluster.celery_apps.messages import (
    IS_DUPLICATE,
    LINEAGE,
    QUEUE,
    REVOCATION,
    Message,
    eta_of,
    split_handler,
    unpack,
)
from quorate.cluster.celery_apps.task_runs import QueuedTask
from quorate.cluster.values.celery_endings import ENDED, RECORDED
from quorate.cluster.values.task import CELERY_MESSAGE
from quorate.executor import Guarantee, Handler, Status, decode_arguments

CLOCK_ERROR = timedelta(seconds=5)  # a message that is due later than this was released early by an operator

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Delivery:
    """`settled` is Celery's answer while it is still receiving the message, when a revocation may yet follow."""

    run: Deliver
    message: Any = None
    request: FollowedRequest | None = None
    is_arriving: bool = True
    settled: Ended | None = None

    @property
    def is_in_pool(self) -> bool:
        return self.request is not None and self.request.is_submitted


class Deliveries:
    """The messages of one session.

    `consumer` is Celery's, `tasks` is the result of `task_declarations`, and `admitted` is as for `StartGate`.

    Attributes:
        is_ready: Whether the session has been opened.
    """

    def __init__(
        self, consumer: Any, link: Link, guard: GuardLink, tasks: Mapping[str, Handler], admitted: set[Any]
    ) -> None:
        self.link = link
        self.is_ready = self._is_leaving = False
        self._consumer = consumer
        self._channel = consumer.task_consumer.channel
        self._broker = consumer.connection.transport.broker
        self._tasks = tasks
        self._queues = [self._broker.qualify(queue.name) for queue in consumer.task_consumer.queues]
        self._undelivered: deque[Deliver] = deque()
        self._open: dict[int, _Delivery] = {}  # by tag
        wake = consumer.connection.transport.wake if consumer.hub and consumer.pool.uses_semaphore else None
        self._gate = StartGate(consumer.pool, admitted, link.send, wake)
        self._outlets = Outlets(consumer.pool, self._gate, link, guard, self._end)
        is_solo = isinstance(consumer.pool, solo.TaskPool)
        cancels = consumer.app.conf.worker_cancel_long_running_tasks_on_connection_loss
        link.send(links.Start(consumer.hostname, self._consume(), self._prefetch(), is_solo, bool(cancels)))
        # In Celery 5.4, a second worker in one process gets the first one's hub, which does not run `consumer.timer`.
        self._heartbeats = (consumer.hub or consumer).timer.call_repeatedly(HEARTBEAT_S, self.beat)

    def beat(self) -> None:
        self.link.send(links.Heartbeat())
        self._gate.look_again()

    def _consume(self) -> links.Consume:
        order = {"priority": self._queues, "sorted": sorted(self._queues)}.get(self._broker.queue_order, [])
        return links.Consume(
            [
                each.to_fields()
                for each in declarations(self._queues, self._tasks, application_code(self._consumer.app))
            ],
            order,
        )

    def _prefetch(self) -> links.Prefetch:
        consumer = self._consumer
        size = pool_size(consumer.pool)
        if consumer.app.conf.get("worker_disable_prefetch"):  # new in Celery 5.6
            return links.Prefetch(getattr(consumer.controller, "max_concurrency", None) or size, size, True)
        return links.Prefetch(self._channel.qos.prefetch_count, size, False)

    # Calls of the channel.

    def consume(self, queue: str) -> None:
        if (queue := self._broker.qualify(queue)) not in self._queues:
            self._queues.append(queue)
            self.link.send(self._consume())

    def cancel(self, queue: str) -> None:
        """Stop consuming a queue, and hand back its messages that have not started."""
        if not self._is_leaving and (queue := self._broker.qualify(queue)) in self._queues:
            self._queues.remove(queue)
            self.link.send(self._consume())
            self._stop([tag for tag, run in self._runs() if split_handler(run.handler)[1] == queue], interrupts=False)

    def prefetch_changed(self) -> None:
        self.link.send(self._prefetch())

    def acknowledge(self, tag: int) -> None:
        if (delivery := self._open.get(tag)) is not None and not delivery.is_in_pool:
            error = _decoding_error(delivery.message)  # Celery acknowledges such a message in order to drop it
            self._settle(delivery, Ended(tag, Status.DONE) if error is None else failure(tag, error))

    def reject(self, tag: int, *, requeue: bool) -> None:
        if (delivery := self._open.get(tag)) is not None and not delivery.is_in_pool:
            name, error = delivery.message.headers["task"], _decoding_error(delivery.message)
            error = error or (
                Reject("Celery has rejected it") if name in self._consumer.app.tasks else NotRegistered(name)
            )
            self._settle(delivery, requeued(tag, "Celery has requeued it") if requeue else failure(tag, error))

    def _settle(self, delivery: _Delivery, ended: Ended) -> None:
        if delivery.is_arriving:
            delivery.settled = ended
        else:
            self._end(ended)

    def _end(self, ended: Ended) -> None:
        if (delivery := self._open.pop(ended.tag, None)) is not None:
            if delivery.request is not None:
                delivery.request.release()
            self.link.send(ended)

    # Celery's signals, and its shutdown.

    def received(self, request: Any) -> None:
        if (delivery := self._open.get(request.message.delivery_tag)) is not None:
            delivery.request = FollowedRequest(delivery.run, request, self._outlets)

    def revoked(self, context: Any, *, is_expired: bool) -> None:
        """Celery has discarded a message, or is terminating its task."""
        tag = (getattr(context, "properties", None) or {}).get("delivery_tag", 0)
        if (delivery := self._open.get(tag)) is None or delivery.message.headers["id"] != context.id:
            return
        if delivery.request is not None and delivery.request.has_started:
            delivery.request.is_revoked = True
        else:
            self._end(Ended(tag, Status.EXPIRED if is_expired and delivery.run.attempt == 1 else Status.CANCELLED))

    def leave(self) -> None:
        """Take no more messages, and hand back those that have not started."""
        self._is_leaving = True
        self._heartbeats.cancel()
        self.link.send(links.Leave())
        self._stop([tag for tag, _ in self._runs()], interrupts=False)

    def close(self) -> None:
        """Hand back what the stopped pool has left, as closing a channel does."""
        self._is_leaving = True
        self._heartbeats.cancel()
        while links.readable([self.link], 0) and self._read_last():
            pass
        self._stop([tag for tag, _ in self._runs()], interrupts=False)
        for delivery in self._open.copy().values():
            if delivery.request is not None and not delivery.request.has_started:
                self._outlets.guard.release(delivery.run)  # or it would kill this process
        self.link.send(links.Close())

    def _read_last(self) -> bool:
        try:
            self._undelivered += (each for each in self.link.read() if isinstance(each, Deliver))
        except OSError:
            return False
        return True

    # The connector's messages.

    def read(self) -> None:
        """Read from the link, which has data. Raises `WorkerTerminate` if the session cannot continue."""
        try:
            messages = self.link.read()
        except OSError:
            messages = [links.Failed("its connector process has exited")]
        for message in messages:
            match message:
                case Deliver():
                    self._undelivered.append(message)
                    self._gate.heard_s = message.heard_s
                case links.Heard(at_s=at_s):
                    self._gate.heard_s = at_s
                case links.Stop(tags=tags, interrupts=interrupts, status=status):
                    self._stop(tags, interrupts=interrupts, status=status)
                case links.Ready():
                    self.is_ready = True
                case links.Log(level=level, text=text):
                    _log.log(level, "%s", text)
                case links.Failed(why=why):
                    _log.critical("the worker cannot consume from its quorate:// broker: %s", why)
                    self._stop([tag for tag, _ in self._runs()], interrupts=True)
                    self._consumer.controller.exitcode = 1
                    raise WorkerTerminate(1)

    def _runs(self) -> list[tuple[int, Deliver]]:
        return [(run.tag, run) for run in (*self._undelivered, *(each.run for each in list(self._open.values())))]

    def _stop(self, tags: Iterable[int], *, interrupts: bool, status: Status = Status.CANCELLED) -> None:
        undelivered = {run.tag: run for run in self._undelivered}
        for tag in tags:
            if undelivered.pop(tag, None) is not None:
                self.link.send(Ended(tag, Status.RETURNED))
            elif (delivery := self._open.get(tag)) is not None and delivery.request is not None:
                delivery.request.stop(status if interrupts else None)
        self._undelivered = deque(undelivered.values())

    def deliver_next(self) -> bool:
        """Pass one request to the pool or one message to Celery, if there is any. The solo pool runs the task now."""
        if (request := self._gate.take()) is not None:
            self._consumer.controller._process_task(request)
        elif self._undelivered:
            self._pass_on(self._undelivered.popleft())
        else:
            return False
        return True

    def _pass_on(self, run: Deliver) -> None:
        task, queue = split_handler(run.handler)
        if self._is_leaving or (queue and queue not in self._queues):
            self.link.send(Ended(run.tag, Status.RETURNED))
            return
        try:
            message = self._message_in(run, task, queue)
        except Exception as error:
            _log.exception("task %s cannot be passed to Celery", run.handler)
            self.link.send(Ended(run.tag, Status.FAILED, failure(run.tag, error).error))
            return
        if message is None:
            self.link.send(Ended(run.tag, Status.DONE))
        else:
            self._deliver(run, self._broker.queue_of(run.handler), message)

    def _message_in(self, run: Deliver, task: str, queue: str) -> Message | None:
        """Return the message for Celery, or carry out one of Quorate's own tasks and return None."""
        if task == REVOCATION:
            return None
        args, kwargs = decode_arguments(run.arguments)
        if task == ENDED:
            key, _, its_kwargs, error = args
            if not error.startswith(RECORDED):
                message = unpack(its_kwargs[CELERY_MESSAGE])
                report_ending(self._queued(message, queue), key, message, error)
            return None
        if CELERY_MESSAGE not in kwargs:
            raise TypeError("the task is not a Celery message: publish it with Celery instead of submitting it")
        message = unpack(kwargs[CELERY_MESSAGE])
        headers, properties = message["headers"], message["properties"]
        if properties.get(IS_DUPLICATE) and self._queued(message, queue).state(headers["id"]) in states.READY_STATES:
            return None  # the original had the same ID, and keeps its result
        if (eta := eta_of(message)) and eta > datetime.now(UTC) + CLOCK_ERROR:
            headers["eta"] = None
        properties |= {"delivery_tag": run.tag, QUEUE: queue, LINEAGE: [run.key, run.tags]}
        properties["delivery_info"]["redelivered"] = run.attempt > 1
        return message

    def _queued(self, message: Message, queue: str) -> QueuedTask:
        task = self._consumer.app.tasks[message["headers"]["task"]]
        return QueuedTask(self._consumer.controller, self._broker, task, queue, Guarantee.AT_LEAST_ONCE)

    def _deliver(self, run: Deliver, queue: str, message: Message) -> None:
        task_id = message["headers"]["id"]
        delivery = self._open[run.tag] = _Delivery(run, self._channel.message_to_python(message))
        is_revoked = (run.is_revoked or message["properties"].get(IS_DUPLICATE)) and task_id not in state.revoked
        if is_revoked:
            state.revoked.add(task_id)
        try:
            self._channel.deliver(queue, delivery.message)
        finally:
            if is_revoked:
                state.revoked.discard(task_id)
            delivery.is_arriving = False
            if delivery.settled is not None:
                self._end(delivery.settled)


def _decoding_error(message: Any) -> Exception | None:
    try:
        if message.errors:  # from decompressing the body
            message._reraise_error()
        message.decode()
    except Exception as error:
        return error
    return None
