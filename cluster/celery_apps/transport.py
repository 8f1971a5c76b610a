"""The Kombu transport for `quorate://` URLs. `quorate.pth` registers it when Kombu is imported.

Task messages are submitted (`publishing.py`), and only `celery worker` can consume them (`consumer/`). Control
commands, their replies and events are broadcasts (`mailbox.py`), and some commands also act on the cluster
(`control.py`).
"""

from __future__ import annotations

import math
import os
import re
import time
from collections import deque
from contextlib import suppress
from functools import cached_property
from typing import Any, ClassVar, Protocol

from celery import signals
from kombu import serialization
from kombu.exceptions import OperationalError
from kombu.transport import virtual
from kombu.transport.virtual.exchange import STANDARD_EXCHANGE_TYPES, TopicExchange

from quorate.cluster.celery_apps import control
from quorate.cluster.celery_apps.broker import SCHEME, Broker
from quorate.cluster.celery_apps.broker_settings import check_queues
from quorate.cluster.celery_apps.consumer.connector_process import connector_for
from quorate.cluster.celery_apps.consumer.links import Link, readable
from quorate.cluster.celery_apps.mailbox import (
    PIDBOX,
    Binding,
    Mailbox,
    Replies,
    announce,
    broadcast_of,
    is_broadcast,
    is_reply,
    own_replies,
)
from quorate.cluster.celery_apps.messages import Message
from quorate.cluster.celery_apps.publishing import calling_app, intercept, publish
from quorate.cluster.values.errors import Exhausted, Refused, Unavailable

BOOT_STEP = "quorate.cluster.celery_apps.consumer.boot_step:QuorateSession"
TURN_S = 0.01  # after delivering messages for this long, the event loop gets to its timers and its pool
WAIT_S_MAX = 60.0
ONLY_WORKERS = (
    "only a worker can consume tasks from a quorate:// broker: use `celery worker`, or `quorate worker --celery-app`"
)
ONLY_TASKS = (
    "a quorate:// broker carries only Celery tasks of message protocol 2: remove task_protocol=1, replace the rpc:// "
    "result backend with one that stores results, and send other messages through another broker"
)


class TaskSource(Protocol):
    """The `Deliveries` of a worker, which documents these members."""

    link: Link

    def read(self) -> None: ...
    def deliver_next(self) -> bool: ...
    def consume(self, queue: str) -> None: ...
    def cancel(self, queue: str) -> None: ...
    def prefetch_changed(self) -> None: ...
    def acknowledge(self, tag: int) -> None: ...
    def reject(self, tag: int, *, requeue: bool) -> None: ...


class AmqpTopicExchange(TopicExchange):  # type: ignore[misc]
    """Matches as RabbitMQ does, where `#` also stands for no word. Each word of a key gets a dot before it."""

    def key_to_pattern(self, rkey: str) -> str:
        wildcards = {"*": r"\.[^.]*", "#": r"(?:\..*)?"}
        return "".join(wildcards.get(word) or re.escape(f".{word}") for word in rkey.split(".")) + r"\Z"

    def _match(self, pattern: str, string: str) -> Any:
        return super()._match(pattern, f".{string}")


class Channel(virtual.Channel):  # type: ignore[misc]
    """A channel of one connection. Its exchanges and bindings exist only in that connection."""

    body_encoding = None
    from_transport_options = ("deadletter_queue",)
    exchange_types: ClassVar = STANDARD_EXCHANGE_TYPES | {"topic": AmqpTopicExchange}
    do_restore = False  # the cluster has the unacknowledged messages
    _tasks: TaskSource | None = None

    # Publishing.

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **options: Any) -> None:
        """Publish a message. Kombu applies a task's retry policy, but would repeat a command forever."""
        self._inplace_augment_message(message, exchange, routing_key)
        broker, is_task = self.connection.broker, {"task", "id"} <= message["headers"].keys()
        try:
            if is_task:
                publish(broker, self._queues(exchange, routing_key), message, options.get("timeout"))
            elif exchange.endswith(PIDBOX) and not is_reply(exchange):
                self._command(message)
            elif is_broadcast(exchange):
                announce(broker, message)
            else:
                raise Refused(ONLY_TASKS)
        except (Unavailable, Exhausted) as error:
            may_repeat = is_task and isinstance(error, Unavailable)
            raise (BrokerUnavailable if may_repeat else OperationalError)(str(error)) from error

    def _queues(self, exchange: str, routing_key: str) -> list[str]:
        """Return the queues that a message is routed to. Raises `Refused`."""
        if not exchange:
            return [routing_key]
        for queue in calling_app().amqp.queues.values():  # on other brokers, the workers declare these bindings
            queue(self).declare()
        if self.state.exchanges.get(exchange, {}).get("type", "direct") not in self.exchange_types:
            check_queues(calling_app().amqp.queues.values())
        if self.typeof(exchange).type == "fanout":
            raise Refused(f"exchange {exchange!r} broadcasts, but a task runs on only one worker: use a direct queue")
        if not (queues := self._lookup(exchange, routing_key)):
            raise Refused(f"no queue is bound to {exchange!r} with the key {routing_key!r}: add one to task_queues")
        return sorted(queues)

    def _command(self, message: Message) -> None:
        """Carry out and broadcast a command. Its own replies use the serializer that the application has used."""
        content_type, broker = message["content-type"], self.connection.broker
        command = serialization.loads(message["body"], content_type, message["content-encoding"], accept={content_type})
        replies, is_heard = control.carry_out(broker, calling_app(), command, broadcast_of(broker, message))
        if reply_to := command.get("reply_to"):
            unread: deque[Message] = deque()
            for reply in replies:
                _, encoding, body = serialization.dumps(reply, serialization.registry.type_to_name[content_type])
                unread.append(self.prepare_message(body, None, content_type, encoding, {"ticket": command["ticket"]}))
                self._inplace_augment_message(unread[-1], **reply_to)
            own_replies[f"{reply_to['routing_key']}.{reply_to['exchange']}"] = Replies(unread, not is_heard)

    # Queues.

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        """Count the queue's tasks, unless Kombu declares it only in order to publish or to consume."""
        declared = super().queue_declare(queue, passive, **options)
        is_counted = (passive or "arguments" not in options) and not declared.queue.endswith(PIDBOX)
        return declared._replace(message_count=self._length(declared.queue)) if is_counted else declared

    def _length(self, queue: str) -> int:
        return control.queue_length(self.connection.broker, queue)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **options: Any) -> None:
        if not is_broadcast(exchange or ""):
            super().queue_bind(queue, exchange, routing_key, **options)
            return
        kind = self.typeof(exchange)
        table = [kind.prepare_bind(queue, exchange, routing_key, None)]
        only_key = routing_key if kind.type == "direct" else ""
        self.connection.bind(
            Binding(queue, exchange, only_key, lambda key: bool(kind.lookup(table, exchange, key, None)))
        )

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **options: Any) -> None:
        if queue in self.connection.mailbox or queue.endswith(PIDBOX):
            self.connection.unbind(queue)
        elif not if_empty:
            self._purge(queue)

    def _purge(self, queue: str) -> int:
        return control.purge(self.connection.broker, queue)

    # Consuming.

    def consume_tasks(self, tasks: TaskSource) -> None:
        """Make this the channel on which a worker receives its tasks."""
        self._tasks = tasks
        self.connection.add_tasks(tasks)

    def deliver(self, queue: str, message: Any) -> None:
        self.connection._callbacks[queue](message)

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **options: Any) -> None:
        if queue in self.connection.mailbox:
            self.connection.mailbox.consumed.add(queue)
        elif self._tasks is not None:
            self._tasks.consume(queue)
        else:
            raise Refused(ONLY_WORKERS)
        super().basic_consume(queue, True, callback, consumer_tag)
        self.connection._callbacks[queue] = lambda message: callback(self.message_to_python(message))
        self.connection.wake()

    def basic_cancel(self, consumer_tag: str) -> None:
        if (queue := self._tag_to_queue.get(consumer_tag)) is None:
            return
        super().basic_cancel(consumer_tag)
        if queue in self.connection.mailbox:
            self.connection.unbind(queue)
        elif self._tasks is not None:
            self._tasks.cancel(queue)

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        super().basic_qos(prefetch_size, prefetch_count, apply_global)
        if self._tasks is not None:
            self._tasks.prefetch_changed()

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        if self._tasks is not None:
            self._tasks.acknowledge(delivery_tag)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        if self._tasks is not None:
            self._tasks.reject(delivery_tag, requeue=requeue)

    def _get(self, queue: str, timeout: float | None = None) -> Message:
        raise Refused(ONLY_WORKERS)


class BrokerUnavailable(OperationalError, Unavailable):  # type: ignore[misc]
    """A connection error for Kombu, which is also the error that applications catch if Kombu does not retry."""


class Transport(virtual.Transport):  # type: ignore[misc]
    """One connection. Only in a worker does it have sockets: the links to the connector, which wake the event loop."""

    Channel = Channel
    driver_type = driver_name = "quorate"
    can_parse_url = True
    connection_errors = recoverable_connection_errors = (*virtual.Transport.connection_errors, Unavailable)
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset({"direct", "topic", "fanout"})
    )
    _tasks: TaskSource | None = None
    _hub: Any = None
    _doorbell: int | None = None  # always writable, and watched by the event loop while messages are waiting

    @cached_property
    def broker(self) -> Broker:
        return Broker.of(self.client)

    @cached_property
    def mailbox(self) -> Mailbox:
        return Mailbox(self.broker)

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return SCHEME + (uri or "").removeprefix(SCHEME).rpartition("@")[2].partition("?")[0]

    def establish_connection(self) -> Any:
        """Raise `Unavailable` unless a node responds, because applications use a connection as a health check.

        A worker's start thus follows Celery's settings for retries. From then on, its connector reconnects.
        """
        connector = connector_for(self.broker)
        if intercept.get() is None and (connector is None or (connector.is_own and not connector.has_connected)):
            with suppress(Refused):  # the token may lack the role for this call
                self.broker.query_client().queues()
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        for link in self._sources() if self._hub is not None else ():
            self._hub.remove(link.fileno())
        self._ring(is_on=False)
        self._tasks = self._hub = None
        if "mailbox" in vars(self):
            self.mailbox.close()

    def bind(self, binding: Binding) -> None:
        try:
            self.mailbox.bind(binding)
        except Unavailable as error:
            raise BrokerUnavailable(str(error)) from error
        self._watch()

    def unbind(self, queue: str) -> None:
        self.mailbox.remove(queue)
        self.client.declared_entities.clear()  # or Kombu would not declare a durable queue again

    def add_tasks(self, tasks: TaskSource) -> None:
        self._tasks = tasks
        self._watch()

    def _sources(self) -> dict[Link, TaskSource | Mailbox]:
        """Return the readers of the links. That of the tasks comes first, because it handles the connector's end."""
        sources = (each for each in (self._tasks, self.mailbox) if each is not None)
        return {each.link: each for each in sources if each.link is not None}

    def _read(self, timeout_s: float) -> None:
        """Wait for the links, and read all that they have, so that no withdrawn message is delivered."""
        sources = self._sources()
        while ready := readable(sources, timeout_s):
            for link, source in sources.items():
                if link in ready:
                    source.read()
            timeout_s = 0.0

    def _deliver_next(self) -> bool:
        """Deliver one message, if there is any. A command goes before the tasks, because it may revoke one."""
        if (found := self.mailbox.take()) is not None:
            self._callbacks[found[0]](found[1])
            return True
        return self._tasks is not None and self._tasks.deliver_next()

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        """Deliver one message. Raises `TimeoutError`."""
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        if self._sources():
            self._read(0.0)
        is_first = True
        while not self._deliver_next():
            wait_s = min(deadline - time.monotonic(), WAIT_S_MAX)
            if self.mailbox.is_finished or (wait_s <= 0 and not is_first):
                raise TimeoutError
            if not self.mailbox.poll(max(0.0, wait_s)):
                self._read(max(0.0, wait_s))
            is_first = False

    # Celery's event loop.

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._hub = loop
        self._watch()

    def _watch(self) -> None:
        for link in self._sources() if self._hub is not None else ():
            self._hub.add_reader(link.fileno(), self._turn)

    def wake(self) -> None:
        """Have the event loop look for messages that arrived before their consumer."""
        self._ring(is_on=True)

    def _turn(self) -> None:
        self._read(0.0)
        deadline = time.monotonic() + TURN_S
        while (has_delivered := self._deliver_next()) and time.monotonic() < deadline:
            pass
        self._ring(is_on=has_delivered)

    def _ring(self, *, is_on: bool) -> None:
        if is_on and self._doorbell is None and self._hub is not None and (sources := self._sources()):
            self._doorbell = os.dup(next(iter(sources)).fileno())
            self._hub.add_writer(self._doorbell, self._turn)
        elif not is_on and self._doorbell is not None:
            self._hub.remove(self._doorbell)
            os.close(self._doorbell)
            self._doorbell = None


@signals.worker_init.connect  # type: ignore[untyped-decorator]
def _add_boot_step(sender: Any, **_: Any) -> None:
    """Give `celery worker`, which has imported this module by now, its session."""
    if not getattr(sender, "is_quorate", False):
        sender.app.steps["consumer"].add(BOOT_STEP)
