"""Datagrams that carry file descriptors, between the node and its fork server.

A request to the fork server for a worker carries three descriptors: its two sockets and its shared memory.
"""

from __future__ import annotations

import array
import socket
from collections.abc import Sequence
from contextlib import suppress

import msgpack

from quorate.executor.errors import FrameError

DATAGRAM_BYTES_MAX = 65_536
FDS_MAX = 4


def send(connection: socket.socket, message: Sequence[object], fds: Sequence[int] = ()) -> None:
    """Send one datagram with file descriptors. Raises `OSError` if it cannot be sent now."""
    data: bytes = msgpack.packb(message)
    if len(data) > DATAGRAM_BYTES_MAX:
        raise FrameError(
            f"the request to the fork server has {len(data)} bytes, but the limit is {DATAGRAM_BYTES_MAX}; list "
            "fewer modules"
        )
    ancillary = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
    connection.sendmsg([data], ancillary)


def receive(connection: socket.socket) -> tuple[object, list[int]] | None:
    """Return the next message and its descriptors (close-on-exec), or `None` if the peer has disconnected."""
    size = socket.CMSG_SPACE(FDS_MAX * array.array("i").itemsize)
    # If the peer exits with unread messages, Linux reports one reset, ahead of the messages that the peer did send.
    for _ in range(2):
        with suppress(ConnectionError):
            data, ancillary, _, _ = connection.recvmsg(DATAGRAM_BYTES_MAX, size, socket.MSG_CMSG_CLOEXEC)
            break
    else:
        return None
    fds = array.array("i")
    for level, kind, content in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            fds.frombytes(content[: len(content) - len(content) % fds.itemsize])
    if not data:
        return None
    return msgpack.unpackb(data), list(fds)
