"""The protocol of the submit port, a TCP port on which submitting tasks costs both ends a tenth of a gRPC call.

A node advertises the port and a random *proof* in its responses to gRPC submits. It greets each new connection with
that proof, so that a client never sends its API token to another program on the port. The client then sends its token.
After that, requests and responses alternate. They are the messages of gRPC's Submit or Wait, with the method, the status
code and the timeout in the frame header.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from quorate.executor.internal_api import MESSAGE_BYTES_MAX

PROOF_BYTES = 16
TOKEN_BYTES_MAX = 4096
IDLE_S = 30.0  # clients do not reuse a connection after this idle time, as firewalls may have dropped it
OK = 0  # responses use gRPC's status codes
SUBMIT, WAIT = 0, 1  # the codes of requests
_HEAD = struct.Struct(">IBI")  # the length of the message, `code` and `after_ms`


class Frame(NamedTuple):
    """A request or a response.

    `code` is a request's method, or a response's gRPC status code; unless that is `OK`, `message` is the error text.
    `after_ms` is the timeout in a request, and the time to wait before a retry in a response.
    """

    code: int
    after_ms: int
    message: bytes

    def encode(self) -> bytes:
        return _HEAD.pack(len(self.message), self.code, self.after_ms) + self.message


class FrameReader:
    """Parses the frames of one connection, with at most one in flight. Raises `ValueError` for invalid data."""

    def __init__(self, bytes_max: int = MESSAGE_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._received = bytearray()

    def feed(self, data: bytes) -> Frame | None:
        """Add received bytes, and return the frame if it is now complete."""
        self._received += data
        if len(self._received) < _HEAD.size:
            return None
        size, code, after_ms = _HEAD.unpack_from(self._received)
        if size > self._bytes_max:
            raise ValueError(f"a frame announces {size} bytes, the limit is {self._bytes_max}")
        if len(self._received) < _HEAD.size + size:
            return None
        if len(self._received) > _HEAD.size + size:
            raise ValueError("a second frame came before the first was answered")
        frame = Frame(code, after_ms, bytes(self._received[_HEAD.size :]))
        self._received.clear()
        return frame
