"""Publishes and receives broadcasts (`values/broadcasts.py`). For internal use, by the Celery transport.

Every call is a blocking request, over a `SocketChannel`. A listener's queue is on the node that it polls, and the
messages in it are lost when the client moves to another node.
"""

from __future__ import annotations

import math
import os
import secrets
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from weakref import WeakSet

from quorate.cluster.client.api_access import api_access
from quorate.cluster.rpc.channel import Channels
from quorate.cluster.rpc.liveness import CALL_PATIENCE_S
from quorate.cluster.rpc.socket_channel import SocketChannel
from quorate.cluster.values import broadcasts
from quorate.cluster.values.broadcasts import POLL_S_MAX, Answer, Broadcast, Publish, Receive, Subscribe, Subscription
from quorate.cluster.values.errors import QuorateError, Unavailable
from quorate.node_probes import Fallback

CALL_S = 3.0  # in addition to a poll's wait; the sum must not exceed `LONG_REQUEST_S`, or polls would cause probes
CLOSE_S = 1.0
ANSWER_VALID_S = 2.0
REQUEST_BYTES = 4 << 20  # a request ends with the message that exceeds this

_NO_ANSWER = Answer(-1, frozenset())


class Broadcasts:
    """A connection for broadcasts. It is thread-safe, and usable in a forked child. The arguments are as for `Client`.

    All calls go to one node until it fails, so a subscription is in force before any later `publish`.
    """

    def __init__(self, addresses: str, *, token: str = "", ca: str = "", certificate: str = "") -> None:
        self._addresses, self._access = api_access(addresses, token, ca, certificate)
        self._address = secrets.choice(self._addresses)  # spreads the listeners over the nodes
        self._reset()
        _instances.add(self)

    def _reset(self) -> None:
        self._lock = threading.Lock()  # never held during a call
        self._channels: Channels | None = None
        self._listeners: WeakSet[Listener] = WeakSet()  # those that this process has used
        self._known = _NO_ANSWER  # the newest answer of the current node, without its messages
        self._known_s = -math.inf
        self._watchers = 0  # pending polls, which would return if `_known` became outdated

    def publish(self, messages: Sequence[Broadcast]) -> frozenset[str]:
        """Send messages to their listeners.

        Returns:
            The channels that have a listener anywhere in the cluster.

        Raises:
            Unavailable: Each node was tried once, and none answered.
            Refused: The token is not accepted, or a message is too large.
        """
        requests, size = [Publish([])], 0
        for message in messages:
            broadcasts.check_message(message)
            if size > REQUEST_BYTES:
                requests.append(Publish([]))
                size = 0
            requests[-1].messages.append(message)
            size += message.size
        answers = [self._on_any_node(partial(self._publish, request)) for request in requests]
        return answers[-1].channels

    def is_heard(self, channel: str) -> bool:
        """Return False if a recent answer shows that the channel has no listener, and otherwise True. No I/O."""
        with self._lock:
            return not self._is_known() or channel in self._known.channels

    def listener(self) -> Listener:
        """Return a new listener without subscriptions. No I/O."""
        return Listener(self)

    def _is_known(self) -> bool:
        is_watched = self._watchers > 0 and self._known_s > -math.inf
        return is_watched or time.monotonic() - self._known_s <= ANSWER_VALID_S

    def _publish(self, request: Publish, address: str) -> Answer:
        with self._lock:
            listeners = list(self._listeners)
        for listener in listeners:  # after a move, replies to these messages must find their listener
            listener._follow(address)
        return self._call(address, broadcasts.PUBLISH, request, CALL_S)

    def _on_any_node(self, call: Callable[[str], Answer]) -> Answer:
        """Try `call` on each node, from the current one."""
        errors: list[Unavailable] = []
        first = self._addresses.index(self._address)
        order = self._addresses[first:] + self._addresses[:first]
        for address, successor in zip(order, order[1:] + order[:1], strict=True):
            try:
                return call(address)
            except Unavailable as error:
                errors.append(error)
            with self._lock:
                if self._address == address:  # otherwise another thread has moved on already
                    self._address, self._known, self._known_s = successor, _NO_ANSWER, -math.inf
        raise Unavailable(f"no node accepts broadcasts: {'; '.join(map(str, errors))}")

    def _call(self, address: str, method: str, request: object, timeout_s: float) -> Answer:
        with self._lock:
            channels = self._channels = self._channels or Channels(self._access, SocketChannel)
        fallback = Fallback(self._addresses, CALL_PATIENCE_S) if len(self._addresses) > 1 else None
        path = f"/{broadcasts.SERVICE}/{method}"
        answer = broadcasts.decode(
            channels.call(address, path, broadcasts.encode(request), timeout_s, fallback), Answer
        )
        with self._lock:
            # Answers may overtake each other. A lower revision after a pause is that of a node whose clock was reset.
            is_newest = answer.revision >= self._known.revision or time.monotonic() - self._known_s > ANSWER_VALID_S
            if address == self._address and is_newest:
                self._known, self._known_s = Answer(answer.revision, answer.channels), time.monotonic()
        return answer

    @contextmanager
    def _watching(self) -> Iterator[int]:
        """Yield the revision that a poll should wait to change, and keep `_known` valid meanwhile."""
        with self._lock:
            is_known = self._is_known()
            self._watchers += is_known
            revision = self._known.revision if is_known else _NO_ANSWER.revision
        try:
            yield revision
        finally:
            with self._lock:
                self._watchers -= is_known


class Listener:
    """Receives the broadcasts that match its subscriptions. Only one thread at a time may call `receive`.

    A node forgets a listener 30 s after its last call. In a forked child, it is a new listener with the same
    subscriptions.
    """

    def __init__(self, connection: Broadcasts) -> None:
        self._connection = connection
        self._subscriptions: frozenset[Subscription] = frozenset()
        self._revision = 0
        self._is_closed = False
        self._name = ""
        self._address = ""  # of the node that has its queue
        self._moves = 0  # part of its name on a node, so that a return does not find messages that it has received

    def subscribe(self, subscriptions: Collection[tuple[str, str]]) -> None:
        """Replace the subscriptions, which are pairs of a channel and a key. The key "" stands for every key.

        Any thread may call this, also while `receive` waits.

        Raises:
            Unavailable: No node answered. The subscriptions still apply from the next call that succeeds.
            Refused: The token is not accepted, or the subscriptions exceed a limit.
        """
        wanted = frozenset(subscriptions)
        broadcasts.check_subscriptions(wanted)
        with self._connection._lock:
            self._subscriptions = wanted
            self._revision += 1
        self._connection._on_any_node(self._register)

    def receive(self, timeout_s: float) -> list[Broadcast]:
        """Wait for at least one message, and return all that have arrived, or [] at the timeout or after `close`.

        Raises:
            Unavailable: Each node was tried once, and none answered.
            Refused: The token is not accepted.
        """
        deadline = time.monotonic() + timeout_s
        while not self._is_closed:
            answer = self._connection._on_any_node(partial(self._poll, deadline))
            if answer.messages or time.monotonic() >= deadline:
                return answer.messages
        return []

    def close(self) -> None:
        """Remove the listener from its node if possible, which ends a pending `receive`. This never raises."""
        connection = self._connection
        with connection._lock:
            self._is_closed, self._subscriptions = True, frozenset()
            address = self._address if self in connection._listeners else ""
            connection._listeners.discard(self)
        if address:
            request = Subscribe(f"{self._name}-{self._moves}", self._revision, frozenset(), is_closed=True)
            with suppress(QuorateError):
                connection._call(address, broadcasts.SUBSCRIBE, request, CLOSE_S)

    def _follow(self, address: str) -> None:
        if self._subscriptions and self._address != address:
            self._register(address)

    def _register(self, address: str) -> Answer:
        answer = self._connection._call(address, broadcasts.SUBSCRIBE, self._request(address), CALL_S)
        with self._connection._lock:
            if address == self._connection._address and address != self._address:
                self._address = address
                self._moves += 1
        return answer

    def _poll(self, deadline: float, address: str) -> Answer:
        if self._address != address or self not in self._connection._listeners:
            self._register(address)
        wait_s = min(max(0.0, deadline - time.monotonic()), POLL_S_MAX)
        with self._connection._watching() as revision:
            request = Receive(self._request(address), revision, wait_s)
            answer = self._connection._call(address, broadcasts.RECEIVE, request, wait_s + CALL_S)
        # If another thread has moved the listener meanwhile, its new queue may have the same messages.
        return answer if address == self._address else Answer(answer.revision, answer.channels)

    def _request(self, address: str) -> Subscribe:
        connection = self._connection
        with connection._lock:
            if self not in connection._listeners and not self._is_closed:  # its first call in this process
                connection._listeners.add(self)
                self._name, self._address = secrets.token_hex(12), ""
            name = f"{self._name}-{self._moves + (address != self._address)}"
            return Subscribe(name, self._revision, self._subscriptions, self._is_closed)


_instances: WeakSet[Broadcasts] = WeakSet()


def _reset_after_fork() -> None:
    for instance in list(_instances):
        instance._reset()


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(after_in_child=_reset_after_fork)
