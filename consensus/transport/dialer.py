"""Outgoing connections (shell): which peer is dialled when and on which address, until the connection stands or has failed.

Of two nodes the one with the greater id dials at once. The other dials only after a while without a link, for the greater one may not know
it yet (a new node whose peers have not learnt of it). So two nodes rarely dial each other at the same time.
"""

from __future__ import annotations

import errno
import os
import selectors
import socket
from collections.abc import Callable, Container
from dataclasses import dataclass

from quorate.consensus.transport.connection import Connection, ConnectionState
from quorate.consensus.transport.listener import prepare
from quorate.consensus.transport.resolver import Resolver, SocketAddress
from quorate.consensus.transport.stream import Cipher, Stream
from quorate.consensus.transport.tls_identity import TlsIdentity

CALL_S = 2.0  # to connect, and again for the handshake
REDIAL_S = 0.5  # between the starts of two calls: a peer that comes back is found before an election ends
PATIENCE_S = 2.0  # without a link, before the lesser id dials: four attempts of the greater one


@dataclass(slots=True)
class RedialTimer:
    """When one peer is dialled next. Times are the owner's monotonic seconds."""

    eager: bool
    next_at: float

    @classmethod
    def of(cls, own: str, peer: str, now: float) -> RedialTimer:
        eager = own > peer
        return cls(eager=eager, next_at=now if eager else now + PATIENCE_S)

    def is_due(self, now: float) -> bool:
        return now >= self.next_at

    def started(self, now: float) -> None:
        self.next_at = now + REDIAL_S

    def lost(self, now: float) -> None:
        """The link ended. The pace is kept, else a peer that hangs up at once would be dialled in a tight loop."""
        self.next_at = max(self.next_at, now if self.eager else now + PATIENCE_S)


class Dialer:
    """At most one attempt for each peer at a time. `failed(peer, sentence)` is called with the reason when one fails."""

    def __init__(
        self,
        own: str,
        *,
        selector: selectors.BaseSelector,
        resolver: Resolver,
        identity: TlsIdentity | None,
        failed: Callable[[str, str], None],
    ) -> None:
        self._own, self._selector, self._resolver, self._identity = own, selector, resolver, identity
        self._say_failed = failed
        self._timers: dict[str, RedialTimer] = {}
        self._untried: dict[str, list[SocketAddress]] = {}
        self.open: dict[str, Connection] = {}

    def dial(self, peer: str, now: float) -> None:
        if peer != self._own and peer not in self._timers:
            self._timers[peer] = RedialTimer.of(self._own, peer, now)

    def is_dialled(self, peer: str) -> bool:
        return peer in self._timers

    def forget(self, peer: str) -> None:
        self._timers.pop(peer, None)
        self.end(peer)

    def lost(self, peer: str, now: float) -> None:
        """The link to `peer` has ended, or the attempt was given up in favour of the peer's own."""
        if peer in self._timers:
            self._timers[peer].lost(now)

    def end(self, peer: str) -> None:
        """Gives the attempt up, if there is one."""
        call = self.open.pop(peer, None)
        if call is not None:
            call.close(self._selector)

    def release(self, call: Connection) -> None:
        """`call` has become a link, or has ended."""
        if self.open.get(call.peer) is call:
            del self.open[call.peer]

    def begin_due(self, busy: Container[str], now: float) -> None:
        """Dials the peers that are due, except those in `busy` and those that are being dialled."""
        for peer, timer in self._timers.items():
            if peer in self.open or peer in busy or not timer.is_due(now):
                continue
            found = self._resolver.look_up(peer)
            if found is None:
                continue  # the resolver wakes the loop when it knows
            timer.started(now)
            self._untried[peer] = list(found.addresses)
            self._call_next(peer, found.trouble, now)

    def connected(self, call: Connection) -> bool:
        """The socket can be written: the connection stands. True: the handshake can begin; False: TLS comes first. Raises OSError."""
        sock = call.stream.sock
        code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))
        if sock.getsockname() == sock.getpeername():
            raise OSError(errno.ECONNREFUSED, "the socket connected to itself")  # TCP allows it on loopback
        cipher = call.stream.cipher
        call.state = ConnectionState.GREETING if cipher is None else ConnectionState.SECURING
        if cipher is not None:
            cipher.shake_hands()
            call.stream.begin()
        return cipher is None

    def failed(self, call: Connection, sentence: str, now: float) -> None:
        """Tries the peer's next address, or waits until the peer is due again."""
        was_connecting = call.state is ConnectionState.CONNECTING
        call.close(self._selector)
        if self.open.get(call.peer) is not call:
            return
        del self.open[call.peer]
        if not was_connecting:
            self._untried.pop(call.peer, None)
        self._call_next(call.peer, sentence, now)

    def close(self) -> None:
        for peer in list(self.open):
            self.end(peer)

    def _call_next(self, peer: str, trouble: str, now: float) -> None:
        while self._untried.get(peer):
            family, address = self._untried[peer].pop(0)
            try:
                self._call(peer, family, address, now)
                return
            except OSError as error:
                trouble = f"{error.strerror or error}"
        self._untried.pop(peer, None)
        if peer in self._timers:
            self._timers[peer].started(now)  # counted from the failure: a gap in which the peer can call
        self._say_failed(peer, trouble)

    def _call(self, peer: str, family: int, address: tuple[str | int, ...], now: float) -> None:
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            prepare(sock)
            code = sock.connect_ex(address)
            if code not in (0, errno.EINPROGRESS):
                raise OSError(code, os.strerror(code))
            cipher = None if self._identity is None else Cipher(self._identity.client, is_server=False)
        except BaseException:
            sock.close()
            raise
        call = Connection(
            Stream(sock, cipher),
            state=ConnectionState.CONNECTING,
            host=str(address[0]),
            peer=peer,
            is_call=True,
            deadline=now + CALL_S,
        )
        self.open[peer] = call
        call.watch(self._selector)
