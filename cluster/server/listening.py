"""Opens the listening sockets of the HTTP servers and the submit port."""

from __future__ import annotations

import socket

PORT_MAX = 65_535


def listen(address: str) -> socket.socket:
    """Listen on `host:port`, or raise `OSError`. `[::]` means IPv4 and IPv6, or IPv4 alone if the kernel lacks IPv6."""
    listener = _bound(address)
    # Connections inherit this. Without it, the body of a response waits 40 ms for the client to acknowledge its header.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


def _bound(address: str) -> socket.socket:
    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    if not 0 <= int(port) <= PORT_MAX:  # `create_server` would raise the same, but leak its socket
        raise OverflowError(f"the port must be 0 to {PORT_MAX}")
    if host != "::":
        found = socket.getaddrinfo(host, int(port), type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        family, _, _, _, local = min(found, key=lambda one: one[0] != socket.AF_INET)  # IPv4, if the name has both
        return socket.create_server(local, family=family)
    if socket.has_dualstack_ipv6():
        return socket.create_server((host, int(port)), family=socket.AF_INET6, dualstack_ipv6=True)
    return socket.create_server(("0.0.0.0", int(port)))
