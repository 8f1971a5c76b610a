"""Runs a node's `Exchange`: serves the clients' calls, and uses the ledger's links to reach the other nodes.

Each call and each peer message is processed on the thread that brings it. A timer thread exists only while this node or
a connected one has a listener.
"""

from __future__ import annotations

import threading
import time

from quorate.cluster.node.broadcasts.exchange import Exchange
from quorate.cluster.node.broadcasts.peer_links import MAGIC, decode_from_peer, encode_for_peer
from quorate.cluster.values.broadcasts import (
    POLL_S_MAX,
    Answer,
    Publish,
    Receive,
    Subscribe,
    check_message,
    check_subscriptions,
)
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.watched_thread import Failed, OnDemandThread
from quorate.consensus import KeyService

TICK_S = 0.5
ANNOUNCED_WITHIN_S = 1.0  # a subscription waits no longer for a silent peer


class BroadcastRelay:
    """Thread-safe. The calls raise `Refused` for an invalid request, and `Unavailable` if another node should serve."""

    def __init__(self, ledger: KeyService, failed: Failed) -> None:
        self._ledger = ledger
        self._exchange = Exchange(revision=time.time_ns() // 1000)  # higher than any before a restart
        self._lock = threading.Lock()
        self._confirmed = threading.Condition(self._lock)
        self._polls: dict[str, threading.Condition] = {}  # by listener
        self._timer = OnDemandThread("broadcasts", self._tick_until_idle, failed)
        self._is_open = False

    @property
    def counters(self) -> dict[str, int]:
        return {"broadcasts_dropped": self._exchange.dropped, "broadcast_listeners": len(self._exchange.listeners)}

    def start(self) -> None:
        """Start serving. Peer messages about anything else still go to the receiver that was set before."""
        previous_receiver = self._ledger.on_message

        def receive(peer: str, data: bytes) -> None:
            if data.startswith(MAGIC):
                self._receive_from_peer(peer, data)
            elif previous_receiver is not None:
                previous_receiver(peer, data)

        self._is_open = True
        self._ledger.on_message = receive

    def stop(self) -> None:
        """End the pending polls and refuse further calls, so that the clients move to another node."""
        with self._lock:
            if self._is_open:
                self._is_open = False
                self._exchange.listeners.clear()
                self._advance()
            for waiting in (self._confirmed, *self._polls.values()):
                waiting.notify_all()
        self._timer.stop()

    def publish(self, request: Publish) -> Answer:
        for message in request.messages:
            check_message(message)
        with self._lock:
            self._require_open()
            self._exchange.publish(request.messages)
            self._advance()
            return Answer(self._exchange.revision, self._exchange.channels)

    def subscribe(self, request: Subscribe) -> Answer:
        """Update a listener, and wait until the other nodes forward its channels."""
        channels = frozenset(channel for channel, _ in request.subscriptions)
        with self._lock:
            self._subscribe(request)
            if request.is_closed and request.listener in self._polls:
                self._polls[request.listener].notify()
            self._confirmed.wait_for(
                lambda: not self._is_open or self._exchange.is_announced(channels), ANNOUNCED_WITHIN_S
            )
            self._require_open()
            return Answer(self._exchange.revision, self._exchange.channels)

    def receive(self, request: Receive) -> Answer:
        """Wait for a listener's messages. A newer poll of the same listener ends this one."""
        name, exchange = request.subscribe.listener, self._exchange
        poll = threading.Condition(self._lock)

        def is_over() -> bool:
            is_current = name in exchange.listeners and self._polls.get(name) is poll
            return (
                not is_current or exchange.listeners.has_messages(name) or exchange.revision != request.known_revision
            )

        with self._lock:
            self._subscribe(request.subscribe)
            if name in self._polls:
                self._polls[name].notify()
            self._polls[name] = poll
            poll.wait_for(is_over, min(request.wait_s, POLL_S_MAX))
            messages = []
            if self._polls.get(name) is poll:
                del self._polls[name]
                messages = exchange.listeners.take(name)
            self._require_open()
            return Answer(exchange.revision, exchange.channels, messages)

    def _subscribe(self, request: Subscribe) -> None:
        check_subscriptions(request.subscriptions)
        self._require_open()
        self._exchange.listeners.subscribe(request, time.monotonic())
        self._advance()

    def _require_open(self) -> None:
        if not self._is_open:
            raise Unavailable("the node is starting or stopping")

    def _receive_from_peer(self, peer: str, data: bytes) -> None:
        """Process a message. This runs on the Raft thread, so no thread may wait while it holds the lock."""
        if (message := decode_from_peer(data)) is not None:
            with self._lock:
                self._exchange.receive(peer, message, time.monotonic())
                self._advance()

    def _advance(self) -> None:
        """Send what is due, and wake the calls whose wait may be over."""
        exchange, revision = self._exchange, self._exchange.revision
        for peer, message in exchange.advance(list(self._ledger.peer_protocols()), time.monotonic()):
            self._ledger.send(peer, encode_for_peer(message))
        woken = exchange.take_woken()
        for name in woken & self._polls.keys() if exchange.revision == revision else self._polls:
            self._polls[name].notify()
        self._confirmed.notify_all()
        if self._is_open and not exchange.is_idle:
            self._timer.start()

    def _tick_until_idle(self) -> None:
        while not self._timer.stopping.wait(TICK_S):
            with self._lock:
                self._exchange.expire(time.monotonic())
                self._advance()
                if self._exchange.is_idle:
                    return
