"""Opens the listening sockets of the HTTP servers and the submit port."""

from __future__ import annotations

import socket


def listen(address: str) -> socket.socket:
    """Listen on `host:port`, or raise `OSError`. `[::]` means IPv4 and IPv6, or IPv4 alone if the kernel lacks IPv6."""
    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    if host != "::":
        return socket.create_server((host, int(port)), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    if socket.has_dualstack_ipv6():
        return socket.create_server((host, int(port)), family=socket.AF_INET6, dualstack_ipv6=True)
    return socket.create_server(("0.0.0.0", int(port)))
