"""A *link* is a local socket between a Celery worker and its connector. Each frame is a length and a msgpack message.

A link has one purpose: a session's tasks (it starts with `Start`), one connection's subscriptions, or broadcasts to
publish. Both ends are the same installation, so these messages need no version. A *tag* numbers a delivery.
"""

from __future__ import annotations

import os
import selectors
import socket
import struct
import threading
from collections import deque
from collections.abc import Iterable
from typing import Any

import msgspec

from quorate.cluster.values.broadcasts import Broadcast
from quorate.executor import Fault, Status

RECEIVE_BYTES = 1 << 18
_LENGTH = struct.Struct("!I")


class _Message(msgspec.Struct, array_like=True, frozen=True, tag=True):
    pass


class Consume(_Message, frozen=True):
    """The declarations for the queues that Celery consumes now, each from `Handler.to_fields`."""

    handlers: list[list[Any]]


class Prefetch(_Message, frozen=True):
    """Celery's limit on unacknowledged messages, which is 0 for none, and the size of its pool."""

    count: int
    concurrency: int


class Start(_Message, frozen=True):
    """Opens a session, which `Ready` confirms."""

    name: str
    consume: Consume
    prefetch: Prefetch


class Started(_Message, frozen=True):
    """The task runs in the process `pid`. If it is acknowledged, this attempt must never be repeated."""

    tag: int
    pid: int
    is_acknowledged: bool


class Retried(_Message, frozen=True):
    """Sets the next attempt of a task, whatever its outcome. Its own process sends this, and waits for `Ready`."""

    tag: int
    fault: Fault


class Ended(_Message, frozen=True):
    """The fields of a delivery's `Outcome`."""

    tag: int
    status: Status
    error: str | None = None
    traceback: str | None = None
    fault: Fault | None = None


class Leave(_Message, frozen=True):
    """Celery is shutting down, and wants no more tasks."""


class Close(_Message, frozen=True):
    """Celery's pool has stopped, so only tasks in its main process can still end."""


class Subscribe(_Message, frozen=True):
    """See `Listener.subscribe`."""

    subscriptions: list[tuple[str, str]]


class Carry(_Message, frozen=True):
    """Broadcasts to publish, or received ones."""

    broadcasts: list[Broadcast]


class Ready(_Message, frozen=True):
    pass


class Failed(_Message, frozen=True):
    why: str


class Log(_Message, frozen=True):
    level: int
    text: str


class Deliver(_Message, frozen=True):
    tag: int
    handler: str
    arguments: bytes
    attempt: int
    is_revoked: bool


class Stop(_Message, frozen=True):
    """Asks for these deliveries back unless they have started. With `interrupts`, those that have are interrupted."""

    tags: list[int]
    interrupts: bool


ToConnector = Start | Consume | Prefetch | Started | Retried | Ended | Leave | Close | Subscribe | Carry
FromConnector = Ready | Failed | Log | Deliver | Stop | Carry
_decode = msgspec.msgpack.Decoder(ToConnector | FromConnector).decode


class Link:
    """One end of a link. One thread reads, and any thread or signal handler may send."""

    def __init__(self, end: socket.socket) -> None:
        end.settimeout(None)
        self.fileno = end.fileno
        self.close = end.close
        self._socket = end
        self._pid = os.getpid()
        self._unread = bytearray()
        self._unsent: deque[bytes] = deque()
        self._sending = threading.RLock()
        self._is_sending = False

    def send(self, message: ToConnector | FromConnector) -> None:
        """Send a message, or drop it if the link has ended, which its reader learns. A forked child sends nothing."""
        if os.getpid() != self._pid:
            return
        data = msgspec.msgpack.encode(message)
        with self._sending:
            self._unsent.append(_LENGTH.pack(len(data)) + data)
            while self._unsent and not self._is_sending:  # else a signal handler has interrupted this loop
                self._is_sending = True
                try:
                    self._socket.sendall(self._unsent.popleft())
                except OSError:
                    self._unsent.clear()
                finally:
                    self._is_sending = False

    def read(self) -> list[ToConnector | FromConnector]:
        """Wait for data, and return the messages that it completes. Raises `OSError` once the link has ended."""
        if not (data := self._socket.recv(RECEIVE_BYTES)):
            raise ConnectionResetError("the link between Celery and its connector has ended")
        unread, start, messages = self._unread, 0, []
        unread += data
        while (body := start + _LENGTH.size) <= len(unread):
            if (end := body + _LENGTH.unpack_from(unread, start)[0]) > len(unread):
                break
            messages.append(_decode(unread[body:end]))
            start = end
        del unread[:start]
        return messages

    def stop_reading(self) -> None:
        """Let `read` end after the data that has arrived, although other processes may have inherited the other end."""
        self._socket.shutdown(socket.SHUT_RD)


def readable(links: Iterable[Link], timeout_s: float | None) -> list[Link]:
    """Wait until some of the links have data, and return those. Under gevent, only the calling greenlet waits."""
    # The default, epoll, would need five system calls. eventlet removes poll.
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        for link in links:
            selector.register(link.fileno(), selectors.EVENT_READ, link)
        return [key.data for key, _ in selector.select(timeout_s)]
