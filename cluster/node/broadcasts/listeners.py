"""The listeners that poll one node: their subscriptions, and their bounded queues of messages."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from quorate.cluster.values.broadcasts import EVERY_KEY, Broadcast, Subscribe, Subscription
from quorate.cluster.values.errors import Unavailable

LISTENERS_MAX = 1000
CHANNELS_MAX = 100  # with a listener on one node, so that their names fit into every message to a peer
EXPIRES_S = 30.0  # after a listener's last call
QUEUE_MESSAGES_MAX = 10_000
QUEUE_BYTES_MAX = 8 << 20
ALL_QUEUES_BYTES = 128 << 20  # beyond this, a queue may keep only an equal share of it, or one message


class BroadcastQueue:
    """A FIFO queue that drops its oldest messages when it is full."""

    def __init__(self) -> None:
        self._messages: deque[Broadcast] = deque()
        self.size = 0

    def __len__(self) -> int:
        return len(self._messages)

    def put(self, message: Broadcast, bytes_max: int = QUEUE_BYTES_MAX) -> int:
        """Append a message, and return how many older ones were dropped for it."""
        dropped = 0
        while self._messages and (len(self) >= QUEUE_MESSAGES_MAX or self.size + message.size > bytes_max):
            self.pop()
            dropped += 1
        self._messages.append(message)
        self.size += message.size
        return dropped

    def pop(self) -> Broadcast:
        message = self._messages.popleft()
        self.size -= message.size
        return message


@dataclass(slots=True)
class _Listener:
    called_s: float
    revision: int = -1
    subscriptions: frozenset[Subscription] = frozenset()
    queue: BroadcastQueue = field(default_factory=BroadcastQueue)


class Listeners:
    """The listeners by name.

    Attributes:
        channels: The channels that have a listener on this node.
        dropped: The number of messages that were dropped from full queues.
    """

    def __init__(self) -> None:
        self._listeners: dict[str, _Listener] = {}
        self._subscribers: dict[Subscription, set[str]] = {}
        self._queued_bytes = 0
        self.channels: frozenset[str] = frozenset()
        self.dropped = 0

    def __len__(self) -> int:
        return len(self._listeners)

    def __contains__(self, name: str) -> bool:
        return name in self._listeners

    def subscribe(self, request: Subscribe, now: float) -> None:
        """Create, update or remove a listener. Raises `Unavailable` at a limit, as another node may accept it."""
        name = request.listener
        if request.is_closed:
            self._remove(name)
            return
        listener = self._listeners.get(name) or _Listener(now)
        if request.revision > listener.revision:
            if name not in self._listeners and len(self._listeners) >= LISTENERS_MAX:
                raise Unavailable(f"the node has {LISTENERS_MAX} broadcast listeners already")
            if len(self.channels | {channel for channel, _ in request.subscriptions}) > CHANNELS_MAX:
                raise Unavailable(f"the node's listeners may use at most {CHANNELS_MAX} broadcast channels")
            self._listeners[name] = listener
            listener.revision = request.revision
            self._replace_subscriptions(name, request.subscriptions)
        listener.called_s = now

    def deliver(self, message: Broadcast) -> set[str]:
        """Queue a message for its listeners, and return their names."""
        names: set[str] = set()
        for key in (message.key, EVERY_KEY):
            names.update(self._subscribers.get((message.channel, key), ()))
        for name in names:
            queue = self._listeners[name].queue
            share = ALL_QUEUES_BYTES // (len(self._listeners) if self._queued_bytes > ALL_QUEUES_BYTES else 1)
            self._queued_bytes -= queue.size
            self.dropped += queue.put(message, min(share, QUEUE_BYTES_MAX))
            self._queued_bytes += queue.size
        return names

    def has_messages(self, name: str) -> bool:
        return name in self._listeners and bool(self._listeners[name].queue)

    def take(self, name: str) -> list[Broadcast]:
        """Remove and return a listener's messages, oldest first."""
        if name not in self._listeners:
            return []
        queue = self._listeners[name].queue
        self._queued_bytes -= queue.size
        return [queue.pop() for _ in range(len(queue))]

    def expire(self, now: float) -> None:
        """Remove the listeners that have stopped polling."""
        for name in [name for name, listener in self._listeners.items() if now - listener.called_s >= EXPIRES_S]:
            self._remove(name)

    def clear(self) -> None:
        for name in list(self._listeners):
            self._remove(name)

    def _remove(self, name: str) -> None:
        if name in self._listeners:
            self._replace_subscriptions(name, frozenset())
            self._queued_bytes -= self._listeners.pop(name).queue.size

    def _replace_subscriptions(self, name: str, subscriptions: frozenset[Subscription]) -> None:
        listener = self._listeners[name]
        for subscription in listener.subscriptions - subscriptions:
            self._subscribers[subscription].remove(name)
            if not self._subscribers[subscription]:
                del self._subscribers[subscription]
        for subscription in subscriptions:
            self._subscribers.setdefault(subscription, set()).add(name)
        listener.subscriptions = subscriptions
        self.channels = frozenset(channel for channel, _ in self._subscribers)
