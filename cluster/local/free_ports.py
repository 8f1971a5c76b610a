"""Reserves loopback ports for servers that are about to start, and tells when a server has started.

A port that was merely probed may be taken before its server binds it, by another starting cluster or by an outgoing
connection. Each port is therefore left in TIME_WAIT. For a minute this module sees it as taken, while servers can still
bind it with SO_REUSEADDR. All ports are below Linux's ephemeral range.
"""

from __future__ import annotations

import random
import socket
from itertools import islice

from quorate.cluster.values.errors import Unavailable

PORTS = range(10_000, 32_000)
HOST = "127.0.0.1"


def free_addresses(count: int) -> list[str]:
    """Return free ports as "127.0.0.1:port" addresses."""
    return [f"{HOST}:{port}" for port in free_ports(count)]


def free_ports(count: int) -> list[int]:
    """Return distinct free ports that no other call will return for the next minute. Raises `Unavailable`."""
    chosen = list(islice(filter(_reserve, random.sample(PORTS, len(PORTS))), count))
    if len(chosen) < count:
        raise Unavailable(f"fewer than {count} ports between {PORTS.start} and {PORTS.stop} are free")
    return chosen


def accepts_connections(address: str) -> bool:
    """Return whether a server listens at "host:port"."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host, int(port)), timeout=1.0).close()
    except OSError:
        return False
    return True


def _reserve(port: int) -> bool:
    with socket.socket() as listener:
        try:
            # Without SO_REUSEADDR, this fails for a port that was just reserved or whose server is restarting.
            listener.bind((HOST, port))
        except OSError:
            return False
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.listen(1)
        with socket.create_connection((HOST, port)):
            listener.accept()[0].close()  # the side that closes first enters TIME_WAIT
    return True
