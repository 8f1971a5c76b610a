"""The Kombu transport for `quorate://` URLs. `quorate.pth` registers it when Kombu is imported.

It only publishes. Task messages are submitted, control commands are answered here from the cluster's API
(`control.py`), and events are dropped.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import cached_property
from queue import Empty
from typing import Any

from celery import current_app, signals
from kombu import serialization
from kombu.exceptions import OperationalError
from kombu.transport import virtual

from quorate.cluster.celery_apps import control
from quorate.cluster.celery_apps.broker import SCHEME, Broker
from quorate.cluster.celery_apps.messages import Message, as_duplicate, priority_of, task_of
from quorate.cluster.values.errors import Exhausted, Refused, Unavailable

PIDBOX = ".pidbox"  # ends the names of the control exchange and of its reply queues
NO_CONSUMERS = (
    "a quorate:// broker has no consumers: run the tasks with `quorate node --celery-app APP`, `quorate worker "
    "--celery-app APP` or `quorate up --celery-app APP`, and watch them with `quorate top` or the web UI"
)
ONLY_TASKS = (
    "a quorate:// broker carries only Celery tasks of message protocol 2: remove task_protocol=1, replace the rpc:// "
    "result backend with one that stores results, and send other messages through another broker"
)

# In a worker, sees each message that the running task publishes, and returns whether it has taken the message.
intercept: ContextVar[Callable[[str, Message], bool] | None] = ContextVar("intercept", default=None)
# The unread replies by queue. Celery sends a command and reads its replies on different connections.
_replies: dict[str, deque[Message]] = {}


class Channel(virtual.Channel):  # type: ignore[misc]
    """A channel of one connection. Its exchanges and bindings exist only in that connection."""

    body_encoding = None

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **options: Any) -> None:
        self._inplace_augment_message(message, exchange, routing_key)
        try:
            if exchange.endswith(PIDBOX):
                self._answer(message)
            elif {"task", "id"} <= message["headers"].keys():
                for queue in self._queues(exchange, routing_key):
                    self._put(queue, message)
            elif exchange != current_app.conf.event_exchange:
                raise Refused(ONLY_TASKS)
        except (Unavailable, Exhausted) as error:
            # Kombu would publish again after a connection error, and so could create a second task.
            raise OperationalError(str(error)) from error

    def _queues(self, exchange: str, routing_key: str) -> list[str]:
        """Return the queues that a message is routed to. Raises `Refused`."""
        if not exchange:
            return [routing_key]
        for queue in current_app.amqp.queues.values():  # on other brokers, the workers declare these bindings
            queue(self).declare()
        if self.typeof(exchange).type == "fanout":
            raise Refused(f"exchange {exchange!r} broadcasts, but a task runs on only one worker: use a direct queue")
        if not (queues := self._lookup(exchange, routing_key)):
            raise Refused(f"no queue is bound to {exchange!r} with the key {routing_key!r}: add one to task_queues")
        return sorted(queues)

    def _put(self, queue: str, message: Message, **options: Any) -> None:
        if (take := intercept.get()) and take(queue, message):
            return
        broker = self.connection.broker
        number, default = int(message["properties"]["priority"] or 0), current_app.conf.task_default_priority
        priority = priority_of(number, default, is_zero_highest=broker.is_zero_highest)
        task = task_of(queue, message, priority)
        if not broker.client.submit_call(task).is_new and not broker.client.find_alias(task.alias):
            # The duplicate has a Celery ID of its own, for which a caller or a chord may wait.
            broker.client.submit_call(task_of(queue, as_duplicate(message), priority))

    def _answer(self, message: Message) -> None:
        """Carry out a control command, and queue the replies in the serializer that the application has used."""
        content_type = message["content-type"]
        command = serialization.loads(message["body"], content_type, message["content-encoding"], accept={content_type})
        replies = control.answer(self.connection.broker, command)
        if reply_to := command.get("reply_to"):
            unread = _replies[f"{reply_to['routing_key']}.{reply_to['exchange']}"] = deque()
            for reply in replies:
                _, encoding, body = serialization.dumps(reply, serialization.registry.type_to_name[content_type])
                unread.append(self.prepare_message(body, None, content_type, encoding, {"ticket": command["ticket"]}))
                self._inplace_augment_message(unread[-1], **reply_to)

    def _get(self, queue: str, timeout: float | None = None) -> Message:
        if not queue.endswith(PIDBOX):
            raise Refused(NO_CONSUMERS)
        if not _replies.get(queue):
            raise Empty
        return _replies[queue].popleft()

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        """Count the queue's tasks, unless Kombu declares it only in order to publish."""
        declared = super().queue_declare(queue, passive, **options)
        is_counted = (passive or "arguments" not in options) and not declared.queue.endswith(PIDBOX)
        return declared._replace(message_count=self._length(declared.queue)) if is_counted else declared

    def _length(self, queue: str) -> int:
        return control.queue_length(self.connection.broker.client, queue)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **options: Any) -> None:
        if queue.endswith(PIDBOX):
            _replies.pop(queue, None)
        elif not if_empty:
            self._purge(queue)

    def _purge(self, queue: str) -> int:
        return control.purge(self.connection.broker.client, queue)

    def _queue_bind(self, *binding: Any) -> None:
        """Do nothing, because `_queues` refuses fanout exchanges."""


class Transport(virtual.Transport):  # type: ignore[misc]
    """One connection. It holds no socket of its own."""

    Channel = Channel
    driver_type = driver_name = "quorate"
    can_parse_url = True
    connection_errors = (*virtual.Transport.connection_errors, Unavailable)

    @cached_property
    def broker(self) -> Broker:
        return Broker.of(self.client.hostname or "", self.client.transport_options)

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return SCHEME + (uri or "").removeprefix(SCHEME).rpartition("@")[2]

    def establish_connection(self) -> Any:
        """Raise `Unavailable` unless a node responds, because applications use a connection as a health check."""
        if intercept.get() is None:
            with suppress(Refused):  # the token may lack the role for this call
                self.broker.query_client().queues()
        return super().establish_connection()

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        super().drain_events(connection, timeout=0)  # all replies are there before they are awaited


@signals.worker_init.connect  # type: ignore[untyped-decorator]
def _refuse_celery_worker(sender: Any, **_: Any) -> None:
    """End `celery worker`, which has imported this module by now. Celery would only log any other exception."""
    is_own = getattr(sender, "is_quorate", False)
    if not is_own and sender.app.connection_for_read().transport.driver_type == Transport.driver_type:
        raise SystemExit(f"celery worker cannot start, because {NO_CONSUMERS}")
