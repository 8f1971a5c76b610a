"""Opens outgoing connections: decides when to dial each peer, and tries its addresses in turn.

A node's ID is its `host:port`, and a *link* is a connection between two Raft nodes that has completed the handshake.

A node dials a new peer immediately, because that peer may not know it yet. When a link ends, both nodes notice it at the
same time. The one with the greater ID then redials first, so that their attempts rarely cross.

If a name has several addresses, each first gets only a short time to accept, so that silent ones cost less than a
second in total. Those that stayed silent are then tried again with the full timeout, in case they are merely far away.
"""

from __future__ import annotations

import errno
import os
import selectors
import socket
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass

from quorate.consensus.transport.connection import Connection, ConnectionState
from quorate.consensus.transport.listener import prepare
from quorate.consensus.transport.resolver import Resolver, SocketAddress
from quorate.consensus.transport.stream import Cipher, Stream
from quorate.consensus.transport.tls_identity import TlsIdentity

CONNECT_TIMEOUT_S = 2.0  # to connect and complete the handshake
FIRST_TRIES_S = 0.5  # shared by the first tries of all addresses of a name
REDIAL_S = 0.5  # between attempts; short enough to find a returning peer before an election ends
DIAL_DELAY_S = 2.0  # how long the node with the lesser ID waits before it redials: four attempts by the other node


@dataclass(slots=True)
class RedialTimer:
    """The time of the next attempt to dial one peer, in monotonic seconds."""

    eager: bool  # whether this node has the greater ID, and so redials without delay
    next_at: float

    def is_due(self, now: float) -> bool:
        return now >= self.next_at

    def started(self, now: float) -> None:
        self.next_at = now + REDIAL_S

    def lost(self, now: float) -> None:
        """Schedule a redial after the link ended, keeping the interval so that a failing peer causes no busy loop."""
        self.next_at = max(self.next_at, now if self.eager else now + DIAL_DELAY_S)


class Dialer:
    """Dials peers, with at most one attempt per peer at a time.

    When an attempt fails and the peer has no further address to try, `_on_failure(peer, reason)` is called.
    """

    def __init__(
        self,
        own: str,
        selector: selectors.BaseSelector,
        resolver: Resolver,
        identity: TlsIdentity | None,
        on_failure: Callable[[str, str], None],
    ) -> None:
        self._own = own
        self._selector = selector
        self._resolver = resolver
        self._identity = identity
        self._on_failure = on_failure
        self._timers: dict[str, RedialTimer] = {}
        # For each peer, the addresses to try and their timeouts. The first is that of the attempt in progress.
        self._tries: dict[str, list[tuple[SocketAddress, float]]] = {}
        self.open: dict[str, Connection] = {}  # the attempt in progress for each peer

    def dial(self, peer: str, now: float) -> None:
        """Dial `peer` from now on whenever there is no link to it. `start_due_attempts` makes the attempts."""
        if peer != self._own and peer not in self._timers:
            self._timers[peer] = RedialTimer(eager=self._own > peer, next_at=now)

    def is_dialled(self, peer: str) -> bool:
        return peer in self._timers

    def has_all(self, links: Mapping[str, Connection]) -> bool:
        """Return whether there is a link to every peer that is to be dialed."""
        return self._timers.keys() <= links.keys()

    def has_reached(self, peer: str) -> bool:
        """Return whether `peer` has accepted the connection of an attempt that is still in progress."""
        return peer in self.open and self.open[peer].state is not ConnectionState.CONNECTING

    def forget(self, peer: str) -> None:
        """Stop dialing `peer`, and abort any attempt in progress."""
        self._timers.pop(peer, None)
        self.end(peer)

    def lost(self, peer: str, now: float) -> None:
        """Schedule a redial after the link to `peer` ended, or after this node yielded to the peer's own attempt."""
        if peer in self._timers:
            self._timers[peer].lost(now)

    def end(self, peer: str) -> None:
        """Abort the attempt to dial `peer`, if there is one."""
        self._tries.pop(peer, None)
        connection = self.open.pop(peer, None)
        if connection is not None:
            connection.close(self._selector)

    def release(self, connection: Connection) -> None:
        """Stop tracking an attempt that has become a link or has ended."""
        if self.open.get(connection.peer) is connection:
            del self.open[connection.peer]

    def start_due_attempts(self, busy: Container[str], now: float) -> None:
        """Dial the peers that are due, except those with an attempt in progress and those in `busy`.

        `busy` has the peers that already have a link, or an incoming connection that is about to become one.
        """
        for peer, timer in self._timers.items():
            if peer in self.open or peer in busy or not timer.is_due(now):
                continue
            found = self._resolver.look_up(peer)
            if found is None:
                continue  # the resolver wakes the loop when it has the answer
            timer.started(now)
            count = len(found.addresses)
            timeout_s = FIRST_TRIES_S / count if count > 1 else CONNECT_TIMEOUT_S
            self._tries[peer] = [(address, timeout_s) for address in found.addresses]
            self._connect_next(peer, found.error, now)

    def connected(self, connection: Connection) -> bool:
        """Complete a connect once the socket is writable, or raise `OSError`.

        Return true if the peer handshake can start, and false if the TLS handshake comes first.
        """
        sock = connection.stream.sock
        code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))
        if sock.getsockname() == sock.getpeername():
            raise OSError(errno.ECONNREFUSED, "the socket connected to itself")  # TCP allows it on loopback
        _, timeout_s = self._tries[connection.peer][0]
        connection.deadline += CONNECT_TIMEOUT_S - timeout_s  # the handshake gets the full time
        cipher = connection.stream.cipher
        connection.state = ConnectionState.GREETING if cipher is None else ConnectionState.SECURING
        if cipher is not None:
            cipher.advance_handshake()
            connection.stream.send_tls_output()
        return cipher is None

    def failed(self, connection: Connection, reason: str, now: float) -> None:
        """Close a failed attempt and try the peer's next address, or wait until the peer is due again."""
        was_connecting = connection.state is ConnectionState.CONNECTING
        connection.close(self._selector)
        if self.open.get(connection.peer) is not connection:
            return
        del self.open[connection.peer]
        tries = self._tries[connection.peer]
        address, timeout_s = tries.pop(0)
        if not was_connecting:  # the address was reachable, so the others are not tried
            tries.clear()
        elif timeout_s < CONNECT_TIMEOUT_S and now >= connection.deadline:
            tries.append((address, CONNECT_TIMEOUT_S))
        self._connect_next(connection.peer, reason, now)

    def close(self) -> None:
        for peer in list(self.open):
            self.end(peer)

    def _connect_next(self, peer: str, reason: str, now: float) -> None:
        """Start connecting to the peer's next address. If none is left, report the last failure, `reason`."""
        while tries := self._tries[peer]:
            (family, address), timeout_s = tries[0]
            try:
                self._connect(peer, family, address, now + timeout_s)
                return
            except OSError as error:
                reason = f"{error.strerror or error}"
                del tries[0]
        del self._tries[peer]
        if peer in self._timers:
            self._timers[peer].started(now)  # counted from the failure, which leaves the peer time to dial
        self._on_failure(peer, reason)

    def _connect(self, peer: str, family: int, address: tuple[str | int, ...], deadline: float) -> None:
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            prepare(sock)
            code = sock.connect_ex(address)
            if code not in (0, errno.EINPROGRESS):
                raise OSError(code, os.strerror(code))
            cipher = None if self._identity is None else Cipher(self._identity.contexts.client, is_server=False)
        except BaseException:
            sock.close()
            raise
        connection = Connection(
            Stream(sock, cipher),
            state=ConnectionState.CONNECTING,
            host=str(address[0]),
            peer=peer,
            is_outgoing=True,
            deadline=deadline,
        )
        self.open[peer] = connection
        connection.watch(self._selector)
