"""The queues of one connection for Celery's control commands, their replies and its events.

These messages are *broadcasts*, whose channel is their exchange in its namespace. A connection polls a node for them,
except in the main process of `celery worker`, whose connector does that.
"""

from __future__ import annotations

import logging
from collections import OrderedDict, deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

import msgpack
from celery._state import _get_active_apps
from kombu.utils import json

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.connector_process import ConnectorProcess, connector_for
from quorate.cluster.celery_apps.consumer.links import Link
from quorate.cluster.celery_apps.messages import Message, unpack
from quorate.cluster.client.broadcasts import Listener
from quorate.cluster.values.broadcasts import Broadcast
from quorate.cluster.values.celery_namespaces import split_namespace
from quorate.cluster.values.errors import QuorateError, Refused

PIDBOX = ".pidbox"  # ends the names of the exchanges and queues for commands and replies
REPLY = "reply."  # starts the name of the exchange for replies
UNREAD_MAX = 10_000  # of one connection; beyond this, the oldest messages are dropped
SEEN_MAX = 20_000  # more than a node keeps for one listener

_log = logging.getLogger(__name__)


class Binding(NamedTuple):
    """`key` is the only routing key that can match, or "" if there are several. `matches` decides."""

    queue: str
    exchange: str
    key: str
    matches: Callable[[str], bool]


class Replies(NamedTuple):
    """The replies that the sender of a command has made up itself, and whether a worker may send more."""

    unread: deque[Message]
    is_complete: bool


# By reply queue. Celery sends a command and reads its replies on different connections.
own_replies: dict[str, Replies] = {}


def is_broadcast(exchange: str) -> bool:
    apps = (app for app in list(_get_active_apps()) if app.configured)
    return exchange.endswith(PIDBOX) or any(app.conf.event_exchange == exchange for app in apps)


def is_reply(exchange: str) -> bool:
    return exchange.startswith(REPLY) and exchange.endswith(PIDBOX)


def broadcast_of(broker: Broker, message: Message) -> Broadcast:
    body = message["body"].encode() if isinstance(message["body"], str) else bytes(message["body"])
    text = json.dumps({name: value for name, value in message.items() if name != "body"})
    route = message["properties"]["delivery_info"]
    return Broadcast(broker.qualify(route["exchange"]), route["routing_key"] or "", msgpack.packb([text, body]))


def announce(broker: Broker, message: Message) -> None:
    """Publish an event or a reply. It is dropped if it has no listener, or cannot be sent."""
    if (connector := own_connector(broker)) is not None:
        connector.publish(broadcast_of(broker, message))
    elif broker.broadcasts.is_heard(broker.qualify(message["properties"]["delivery_info"]["exchange"])):
        with suppress(QuorateError):
            broker.broadcasts.publish([broadcast_of(broker, message)])


def own_connector(broker: Broker) -> ConnectorProcess | None:
    """Return the connector if this is the main process of a Celery worker."""
    return connector if (connector := connector_for(broker)) is not None and connector.is_own else None


class Mailbox:
    """Has either a `link` to the connector or a `listener`, while it has bindings.

    Attributes:
        consumed: The queues that have a consumer.
    """

    def __init__(self, broker: Broker) -> None:
        self.link: Link | None = None
        self.consumed: set[str] = set()
        self._broker = broker
        self._listener: Listener | None = None
        self._bindings: list[Binding] = []
        self._unread: deque[tuple[str, Message]] = deque(maxlen=UNREAD_MAX)
        self._seen: OrderedDict[int, None] = OrderedDict()  # hashes of recent broadcasts

    def __contains__(self, queue: str) -> bool:
        return any(each.queue == queue for each in self._bindings)

    def bind(self, binding: Binding) -> None:
        """Raise `Unavailable`, or `Refused` for the token. A reply queue leaves the refusal to its command."""
        is_known = any(each[:3] == binding[:3] for each in self._bindings)
        if is_known and binding.key:
            return
        if not self._bindings and self.link is None:
            connector = None if is_reply(binding.exchange) else own_connector(self._broker)
            self.link = connector.open_link() if connector else None
            self._listener = None if connector else self._broker.broadcasts.listener()
        self._bindings.append(binding)
        if not is_known:
            with suppress(*[Refused] * is_reply(binding.exchange)):
                self._subscribe()

    def remove(self, queue: str) -> None:
        self.consumed.discard(queue)
        own_replies.pop(queue, None)
        if queue in self:
            self._bindings = [each for each in self._bindings if each.queue != queue]
            self._unread = deque((row for row in self._unread if row[0] != queue), UNREAD_MAX)
            with suppress(QuorateError):
                self._subscribe()

    def _subscribe(self) -> None:
        subscriptions = sorted({(self._broker.qualify(each.exchange), each.key) for each in self._bindings})
        if self.link is not None:
            self.link.send(links.Subscribe(subscriptions))
        elif self._listener is not None and subscriptions:
            self._listener.subscribe(subscriptions)
        else:
            self.close()

    def close(self) -> None:
        if (source := self.link or self._listener) is not None:
            source.close()
        self.link = self._listener = None
        self._bindings = []

    @property
    def is_finished(self) -> bool:
        """Whether waiting is futile, because only replies are awaited and no worker has received the command."""
        return bool(self.consumed) and all(
            each in own_replies and own_replies[each].is_complete for each in self.consumed
        )

    def read(self) -> None:
        """Read from the link, which has data. Raises `OSError` if the connector has ended."""
        assert self.link is not None
        for message in self.link.read():
            if isinstance(message, links.Carry):
                self._add(message.broadcasts)

    def poll(self, timeout_s: float) -> bool:
        """Wait for messages from a node, and return whether it was possible to. Raises `Unavailable` or `Refused`."""
        if self._listener is not None:
            self._add(self._listener.receive(timeout_s))
        return self._listener is not None

    def _add(self, broadcasts: list[Broadcast]) -> None:
        for broadcast in filter(self._is_new, broadcasts):
            exchange = split_namespace(broadcast.channel)[1]
            bound = {each.queue for each in self._bindings if each.exchange == exchange and each.matches(broadcast.key)}
            self._unread += ((queue, message) for queue in bound if (message := _message_in(broadcast.data)))

    def _is_new(self, broadcast: Broadcast) -> bool:
        """Drop a repeat, which a proxy causes if it spreads the polls over the nodes. Each message has a unique tag."""
        if (digest := hash(broadcast.data)) in self._seen:
            return False
        self._seen[digest] = None
        if len(self._seen) > SEEN_MAX:
            self._seen.popitem(last=False)
        return True

    def take(self) -> tuple[str, Message] | None:
        """Return the next message for a consumer, with its queue."""
        for queue in self.consumed:
            if (replies := own_replies.get(queue)) is not None and replies.unread:
                return queue, replies.unread.popleft()
        for index, (queue, message) in enumerate(self._unread):
            if queue in self.consumed:
                del self._unread[index]
                return queue, message
        return None


def _message_in(data: bytes) -> Any:
    try:
        message = unpack(msgpack.unpackb(data))
        if "delivery_tag" in message["properties"]:
            return message
    except (ValueError, TypeError, KeyError, msgpack.UnpackException):
        pass
    _log.warning("a broadcast was ignored, because it is not a Kombu message")
    return None
