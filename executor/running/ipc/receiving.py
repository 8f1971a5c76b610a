"""Reads from a socket without fragmenting the heap.

`socket.recv` allocates its maximum size and then shrinks the block. The C library caches such small blocks when they
are freed, so each new size splits another large block, and a worker's memory would grow for hours.
"""

from __future__ import annotations

import mmap
import socket
import threading

RECEIVE_BYTES = 262_144  # the most that one call reads


class _Scratch(threading.local):
    """A buffer for each thread. Unlike in a `bytearray`, only the pages that were written to use memory."""

    def __init__(self) -> None:
        self.buffer = mmap.mmap(-1, RECEIVE_BYTES, flags=mmap.MAP_PRIVATE)


_scratch = _Scratch()


def receive_bytes(source: socket.socket) -> bytes:
    """Return the bytes of one read, which are empty at the end of the stream. Raises `OSError`."""
    buffer = _scratch.buffer
    return buffer[: source.recv_into(buffer)]
