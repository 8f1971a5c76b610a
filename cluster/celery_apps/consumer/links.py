"""A *link* is a local socket between a Celery worker and its connector. Each frame is a length and a msgpack message.

A link has one purpose: a session's tasks (it starts with `Start`), one connection's subscriptions, broadcasts to
publish, or news for the guard. Both ends are the same installation, so these messages need no version. A *tag* numbers
a delivery, and times are those of the machine's monotonic clock.
"""

from __future__ import annotations

import os
import selectors
import socket
import struct
import threading
from collections import deque
from collections.abc import Iterable
from contextlib import closing, suppress
from typing import Any

import msgspec

from quorate.cluster.values.broadcasts import Broadcast
from quorate.executor import Fault, Status

RECEIVE_BYTES = 1 << 18
RUNNER_VARIABLE = "_QUORATE_CELERY_RUNNER"  # see `programs.py`
_LENGTH = struct.Struct("!I")


class _Message(msgspec.Struct, array_like=True, frozen=True, tag=True):
    pass


class Consume(_Message, frozen=True):
    """The declarations for the queues that Celery consumes now, each from `Handler.to_fields`.

    `order` has the queues in the order in which to empty them, or none if they share the worker.
    """

    handlers: list[list[Any]]
    order: list[str]


class Prefetch(_Message, frozen=True):
    """Celery's limit on unacknowledged messages, which is 0 for none, and the size of its pool.

    With `counts_running`, the limit applies to acknowledged messages too.
    """

    count: int
    concurrency: int
    counts_running: bool


class Start(_Message, frozen=True):
    """Opens a session, which `Ready` confirms.

    Attributes:
        is_solo: Whether the pool runs its tasks in the event loop.
        cancels_at_loss: Celery's `worker_cancel_long_running_tasks_on_connection_loss`.
    """

    name: str
    consume: Consume
    prefetch: Prefetch
    is_solo: bool
    cancels_at_loss: bool


class Heartbeat(_Message, frozen=True):
    pass


class Confirm(_Message, frozen=True):
    """Asks for a `Heard`, as soon as the node has sent something at `since_s` or later."""

    since_s: float


class Heard(_Message, frozen=True):
    at_s: float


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
    """A message that has arrived at `heard_s`. `lease` is the session whose lease its run needs, or 0."""

    tag: int
    key: int
    lease: int
    heard_s: float
    handler: str
    arguments: bytes
    attempt: int
    is_revoked: bool
    tags: tuple[str, ...] = ()


class Stop(_Message, frozen=True):
    """Asks for these deliveries back unless they have started. With `interrupts`, those that have are interrupted.

    They then end with `status`.
    """

    tags: list[int]
    interrupts: bool
    status: Status = Status.CANCELLED


class Watch(_Message, frozen=True):
    """Tells the guard which process to kill for a run. That is Celery's own until the pool has named another."""

    lease: int
    tag: int
    key: int
    pid: int


class Release(_Message, frozen=True):
    """A watched run has ended, or, from the guard, is being killed."""

    lease: int
    tag: int


class Lease(_Message, frozen=True):
    number: int
    until_s: float


ToSession = Consume | Prefetch | Heartbeat | Confirm | Started | Retried | Ended | Leave | Close
FromConnector = Ready | Failed | Log | Heard | Deliver | Stop | Carry
Message = Start | ToSession | Subscribe | FromConnector | Watch | Release | Lease
_decode = msgspec.msgpack.Decoder(Message).decode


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

    def send(self, message: Message) -> None:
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

    def read(self) -> list[Message]:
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

    def stop_sending(self) -> None:
        """End the link for its reader, although other processes may have inherited this end."""
        self._socket.shutdown(socket.SHUT_WR)

    def stop_reading(self) -> None:
        """Let `read` end after the data that has arrived, although other processes may have inherited the other end."""
        self._socket.shutdown(socket.SHUT_RD)


class GuardLink:
    """Celery's end of its link to the guard. Thread-safe."""

    def __init__(self, end: socket.socket) -> None:
        self._link = Link(end)
        self._killed: set[Message] = set()
        self._reading = threading.Lock()

    def watch(self, run: Deliver, pid: int) -> None:
        self._link.send(Watch(run.lease, run.tag, run.key, pid))

    def release(self, run: Deliver) -> None:
        self._killed.discard(message := Release(run.lease, run.tag))
        self._link.send(message)

    def has_killed(self, run: Deliver) -> bool:
        """Return whether the guard has announced that it kills the run's process, which it does beforehand."""
        with self._reading, suppress(OSError, ValueError):  # the link has ended, or is closed
            while readable([self._link], 0):
                self._killed.update(self._link.read())
        return Release(run.lease, run.tag) in self._killed

    def close(self) -> None:
        with suppress(OSError), closing(self._link):
            self._link.stop_sending()


def readable(links: Iterable[Link], timeout_s: float | None) -> list[Link]:
    """Wait until some of the links have data, and return those. Under gevent, only the calling greenlet waits."""
    # The default, epoll, would need five system calls. eventlet removes poll.
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        for link in links:
            selector.register(link.fileno(), selectors.EVENT_READ, link)
        return [key.data for key, _ in selector.select(timeout_s)]
