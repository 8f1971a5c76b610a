"""The `Links` interface through which Raft reaches its peers, and its TCP implementation.

A *link* is a connection that has completed the handshake. One thread does all the work and blocks only in `receive`, so
messages never pass between threads. `send` writes to the socket immediately, and `receive` returns decoded messages
directly to its caller. `link_setup.py` runs the handshakes in the same loop.

A new link to a peer replaces the old one, because the peer may have restarted and the old connection would time out
only after `IDLE_S`. `handshake.py` explains why two nodes that dial each other simultaneously end up with one link.
"""

from __future__ import annotations

import selectors
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from quorate.consensus.transport.connection import Connection, ConnectionState
from quorate.consensus.transport.frames import FRAME_BYTES_MAX, FrameError, FrameWriter
from quorate.consensus.transport.handshake import Identity, Reason
from quorate.consensus.transport.link_setup import LinkSetup
from quorate.consensus.transport.listener import Listener
from quorate.consensus.transport.resolver import Resolver
from quorate.consensus.transport.stream import OUT_BYTES_MAX, READ_BYTES
from quorate.consensus.transport.tls_files import TlsFiles
from quorate.consensus.transport.tls_identity import TlsIdentity

IDLE_S = 3.5  # a link is closed after this long without data, which means three missed pings
MESSAGE_BACKLOG_BYTES = OUT_BYTES_MAX // 8  # the rest of a link's buffer is reserved for Raft
TIMERS_EVERY_S = 0.1  # the interval at which deadlines are checked
TIMERS_LATE_S = 0.15
PAUSE_S = 0.5  # a check this late means that this thread was paused or blocked on disk, so peers only seem silent


@dataclass(frozen=True, slots=True)
class Connected:
    """A new link was established. Messages sent over an earlier link may or may not have arrived."""

    peer: str


@dataclass(frozen=True, slots=True)
class Disconnected:
    peer: str


@dataclass(frozen=True, slots=True)
class Received:
    peer: str
    message: dict[str, Any]


LinkEvent = Connected | Disconnected | Received


class Links(Protocol):
    """The links to peers, which are identified by `host:port`.

    Messages stay in order within a link. One thread calls every method except `wake`.
    """

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        """Send a message without blocking. The caller must not mutate it afterward.

        Return false and drop the message if there is no link or its send buffer is full.
        """
        ...

    def dial(self, peer: str) -> None:
        """Connect to this peer, and reconnect whenever the link is lost. This is idempotent."""
        ...

    def forget(self, peer: str) -> None:
        """Stop dialing this peer, and close its link if there is one."""
        ...

    def require(self, protocol: int) -> None:
        """Close the links to peers that speak only an older protocol, and refuse such peers from now on."""
        ...

    def receive(self, wait_s: float) -> list[LinkEvent]:
        """Return the new events, waiting until there is one, `wake` is called or `wait_s` has passed."""
        ...

    def wake(self) -> None:
        """Make the current or next `receive` return. Any thread may call this."""
        ...

    def close(self) -> None: ...


class SocketLinks:
    """`Links` over TCP. The constructor raises `PortInUse` or `CertificateError`.

    `listen` is this node's ID and the address that its peers dial. The node listens there unless `bind` gives another
    address, as it would behind a proxy.
    """

    def __init__(
        self,
        listen: str,
        *,
        cluster: str,
        tls: TlsFiles | None = None,
        bind: str | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.identity = None if tls is None else TlsIdentity(tls, listen, clock())
        self._listener = Listener(bind or listen)
        self._clock = clock
        self._now = self._timers_due_at = self._timers_ran_at = clock()
        self._wakeup_writer, self._wakeup_reader = socket.socketpair()
        self._wakeup_writer.setblocking(False)
        self._wakeup_reader.setblocking(False)
        self._is_woken = self._is_closed = self._skipped_idle_check = False
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._wakeup_reader, selectors.EVENT_READ)
        self._writer = FrameWriter()
        # The last message sent and its frame, because the same message often goes to every peer.
        self._encoded: tuple[dict[str, Any], bytes] = ({}, b"")
        self._buffer = memoryview(bytearray(READ_BYTES))
        self._links: dict[str, Connection] = {}
        self._events: list[LinkEvent] = []
        self._resolver = Resolver(clock, self._on_resolved)
        own = Identity(cluster=cluster, node=listen)
        self._setup = LinkSetup(
            own, self._listener, self._selector, self._resolver, self._links, self._buffer, self.identity
        )

    def send(self, peer: str, message: dict[str, Any]) -> bool:
        link = self._links.get(peer)
        if link is None or link.stream.unsent_bytes >= OUT_BYTES_MAX:
            return False
        if self._encoded[0] is not message:
            self._encoded = (message, self._writer.encode(message))
        frame = self._encoded[1]
        try:
            taken = link.stream.write(frame)  # false if the send buffer is too full
        except OSError as error:
            self._drop_link(link, f"{error.strerror or error}")
            return False
        if link.stream.unsent_bytes:
            link.watch(self._selector)  # have the selector report when the rest can be written
        return taken

    def send_message(self, peer: str, data: bytes) -> None:
        """Send a message of the application, as opposed to one of Raft.

        It is dropped if the link is missing or congested.
        """
        link = self._links.get(peer)
        if link and link.stream.unsent_bytes < MESSAGE_BACKLOG_BYTES:
            self.send(peer, {"type": "message", "data": data})

    def protocols(self) -> dict[str, int]:
        """Return the protocol of each link, by peer. Any thread may call this."""
        return {peer: link.protocol for peer, link in self._links.copy().items()}

    def require(self, protocol: int) -> None:
        self._setup.require(protocol)
        for link in [link for link in self._links.values() if link.protocol < protocol]:
            self._drop_link(link, f"its version is too old for this cluster, which now requires protocol {protocol}")

    def dial(self, peer: str) -> None:
        self._setup.dialer.dial(peer, self._clock())
        self._timers_due_at = 0.0

    def forget(self, peer: str) -> None:
        self._setup.dialer.forget(peer)
        if peer in self._links:
            self._drop_link(self._links[peer], "")

    def receive(self, wait_s: float) -> list[LinkEvent]:
        if self._is_closed:
            return []
        until = self._now = self._clock()
        if wait_s > 0:
            until += wait_s
        while True:
            # While every peer is connected, the timers can wait for the end of this call, which saves a wakeup.
            is_punctual = until > self._timers_due_at + TIMERS_LATE_S or self._setup.is_busy
            wake_at = min(until, self._timers_due_at) if is_punctual else until
            ready = self._selector.select(0.0 if self._events else max(0.0, wake_at - self._now))
            self._now = now = self._clock()
            is_woken = False
            for key, mask in ready:
                connection = key.data
                if connection is not None:
                    self._serve(connection, mask)
                elif key.fileobj is self._wakeup_reader:
                    is_woken = True
                    # Clear the flag only after the read. Otherwise the read could consume the byte of a concurrent
                    # `wake` and leave its flag set, and no later `wake` would send a byte.
                    self._wakeup_reader.recv(64)
                    self._is_woken = False
                else:
                    self._setup.accept(now)
            if now >= self._timers_due_at:
                self._run_timers(now)
            if self._events or is_woken or now >= until:
                events, self._events = self._events, []
                return events

    def wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            try:
                self._wakeup_writer.send(b"w")
            except OSError:
                return  # either the buffer is full, so a wakeup is pending, or the socket is closed, so no thread waits

    def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self._resolver.stop()
        self._setup.close()
        for link in self._links.values():
            link.close(self._selector)
        self._links.clear()
        self._events.clear()
        self._selector.close()
        for sock in (self._listener.sock, self._wakeup_writer, self._wakeup_reader):
            sock.close()

    def _on_resolved(self) -> None:
        """Trigger a dial once a name is resolved. This runs on the DNS thread."""
        self._timers_due_at = 0.0  # if a race overwrites this, the dial is delayed by at most TIMERS_EVERY_S
        self.wake()

    def _serve(self, connection: Connection, mask: int) -> None:
        """Handle a ready socket: send and receive on a link, or advance the handshake of any other connection."""
        if connection.state is ConnectionState.LINKED:
            try:
                if mask & selectors.EVENT_WRITE and connection.stream.unsent_bytes:
                    connection.stream.flush()
                    connection.watch(self._selector)
                if mask & selectors.EVENT_READ:
                    data = connection.stream.read(self._buffer)
                    if data is None:
                        self._drop_link(connection, "the peer closed the connection")
                        return
                    connection.received_at = self._now
                    if data:
                        connection.reader.add(data)
                        self._read_frames(connection)
            except BlockingIOError:
                return
            except OSError as error:
                self._drop_link(connection, f"{error.strerror or error}")
        elif connection.state is not ConnectionState.CLOSED and self._setup.serve(connection, mask, self._now):
            self._add_link(connection)

    def _read_frames(self, link: Connection) -> None:
        """Turn the link's complete frames into `Received` events."""
        peer = link.peer
        try:
            self._events += [Received(peer, message) for message in link.reader.take()]
        except FrameError as error:
            self._drop_link(link, str(error))

    def _add_link(self, connection: Connection) -> None:
        peer = connection.peer
        older = self._links.get(peer)
        if older is not None:
            self._drop_link(older, "")
        self._links[peer] = connection
        connection.received_at = self._now
        connection.reader.body_bytes_max = FRAME_BYTES_MAX  # the limit was lower until the peer had identified itself
        connection.watch(self._selector)
        self._events.append(Connected(peer))
        self._read_frames(connection)

    def _drop_link(self, link: Connection, why: str) -> None:
        """Close a link, report it as `Disconnected` and schedule a redial. `why` is logged unless it is empty."""
        peer = link.peer
        if self._links.get(peer) is not link:
            return
        del self._links[peer]
        link.close(self._selector)
        self._events.append(Disconnected(peer))
        self._setup.dialer.lost(peer, self._now)
        if why:
            self._setup.log_problem(peer, Reason.LOST, f"lost the connection to {peer}: {why}")

    def _run_timers(self, now: float) -> None:
        """Close idle links, run the timers of the handshakes and dials, and check for renewed certificates."""
        # After this thread was paused, peers only seem idle, so skip the idle check. Never skip it twice in a row,
        # because the pending data is read before the next check.
        skip_idle_check = now - self._timers_ran_at > PAUSE_S and not self._skipped_idle_check
        self._skipped_idle_check = skip_idle_check
        self._timers_ran_at, self._timers_due_at = now, now + TIMERS_EVERY_S
        if not skip_idle_check:
            for link in list(self._links.values()):
                if link.received_at is not None and now - link.received_at >= IDLE_S:
                    self._drop_link(link, f"nothing was received for {IDLE_S:g} s")
        self._setup.run_timers(now)
        if self.identity is not None:
            self.identity.check_files(now)
