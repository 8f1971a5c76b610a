"""Opens a client's own sockets to a node, as opposed to those of grpcio.

A forked child neither uses nor closes the sockets that it inherits. A daemon closes all descriptors and reuses their
numbers, so a later `close`, even by the garbage collector, would hit one of its own files.
"""

from __future__ import annotations

import os
import socket
import ssl
import time
from typing import TYPE_CHECKING
from weakref import WeakSet

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access

TIMEOUT_S_MIN = 0.001  # a timeout of 0 would make a socket non-blocking

_opened: WeakSet[socket.socket] = WeakSet()


def open_socket(address: str, port: int, access: Access | None, timeout_s: float) -> socket.socket:
    """Connect to a port of the node with this API address, with TLS if `access` has a certificate authority.

    Raises `OSError`, or `ValueError` if the TLS files cannot be used.
    """
    tls, deadline = tls_context(access), time.monotonic() + timeout_s
    opened = _connect(host_of(address), port, deadline)
    _opened.add(opened)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if tls is not None:
        opened.settimeout(timeout_until(deadline))
        opened = tls.wrap_socket(opened, server_hostname=verified_name(address, access))
        _opened.add(opened)
    return opened


def _connect(host: str, port: int, deadline: float) -> socket.socket:
    """Try each IP address of the host. They share the time, so that a silent one does not hide the others."""
    targets = [str(target[0]) for *_, target in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    while True:
        try:
            return socket.create_connection((targets[0], port), timeout_until(deadline) / len(targets))
        except OSError:
            if not (targets := targets[1:]):
                raise


def timeout_until(deadline: float) -> float:
    """Return the socket timeout that ends at a monotonic time."""
    return max(TIMEOUT_S_MIN, deadline - time.monotonic())


def host_of(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


def verified_name(address: str, access: Access | None) -> str:
    """Return the name that the node's certificate must have."""
    return (None if access is None else access.server_name) or host_of(address)


def tls_context(access: Access | None) -> ssl.SSLContext | None:
    """Load the current TLS files, or return None without TLS. Raises `ValueError` if they cannot be used."""
    if access is None or access.ca is None:
        return None
    from quorate.executor import ExecutorError  # imported late: most clients have no credentials
    from quorate.executor.internal_api import load_ssl_context

    try:
        return load_ssl_context(access.ca, access.certificate, access.key)
    except ExecutorError as error:
        raise ValueError(f"cannot use the API credentials: {error}") from None


def _detach_inherited() -> None:
    for inherited in list(_opened):
        inherited.detach()
    _opened.clear()


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(after_in_child=_detach_inherited)
