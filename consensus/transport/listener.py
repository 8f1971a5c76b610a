"""The socket on which a node accepts peers.

A failed accept, usually for lack of file descriptors, never closes the socket.
"""

from __future__ import annotations

import errno
import logging
import socket
import time
from typing import Any

from quorate.consensus.errors import ConsensusError, PortInUse
from quorate.consensus.transport.resolver import split_address

BACKLOG = 128
RESOLVE_WITHIN_S = 15.0  # a container's name can appear in DNS several seconds after it starts
RETRY_S = 0.2
NAME_NOT_FOUND = (socket.EAI_NONAME, socket.EAI_AGAIN, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))

_log = logging.getLogger(__name__)


class Listener:
    """A listening socket. The constructor raises `PortInUse`, or `ConsensusError` if the address is not local."""

    def __init__(self, listen: str) -> None:
        try:
            host, port = split_address(listen)
            if host == "::" and not socket.has_dualstack_ipv6():
                host = "0.0.0.0"
            family, kind, address = _own_address(host, port)
            self.sock = socket.socket(family, kind)
        except (OSError, ValueError) as error:
            raise ConsensusError(f"cannot listen on {listen}: {error}") from None
        try:
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # allows an immediate restart after a crash
            if host == "::":  # accept IPv4 too, whatever net.ipv6.bindv6only says
                self.sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            self.sock.setblocking(False)
            self.sock.bind(address)
            self.sock.listen(BACKLOG)
        except OSError as error:
            self.sock.close()
            if error.errno == errno.EADDRINUSE:
                raise PortInUse(f"port {listen} is in use by another program: choose another --listen") from None
            raise ConsensusError(
                f"cannot listen on {listen}: {error.strerror or error}; --listen takes an address of this machine"
            ) from None

    def accept(self) -> tuple[socket.socket, str] | None:
        """Return a pending connection and its remote host, or `None`. After an `OSError`, try again later."""
        try:
            sock, address = self.sock.accept()
        except (BlockingIOError, ConnectionAbortedError, InterruptedError):
            return None
        try:
            prepare(sock)
        except OSError:  # the peer has already disconnected
            sock.close()
            return None
        return sock, str(address[0]).removeprefix("::ffff:")


def _own_address(host: str, port: int) -> tuple[int, int, Any]:
    """Resolve the address to listen on, waiting up to `RESOLVE_WITHIN_S` for an unknown name, or raise `OSError`."""
    deadline = time.monotonic() + RESOLVE_WITHIN_S
    is_logged = False
    while True:
        try:
            found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        except socket.gaierror as error:
            if error.errno not in NAME_NOT_FOUND or time.monotonic() >= deadline:
                raise
            if not is_logged:
                is_logged = True
                _log.warning("waits_for_own_name %s why=%s", host, error.strerror)
            time.sleep(RETRY_S)
        else:
            family, kind, _, _, address = found[0]
            return family, kind, address


def prepare(sock: socket.socket) -> None:
    """Set the options that every peer socket needs, whether it was accepted or dialed."""
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # acknowledgments must not wait for more data
