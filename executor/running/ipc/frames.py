"""Frames between node and worker process: a 4-byte big-endian length, followed by at most 16 MiB of msgpack.

Complete frames are decoded directly from the received bytes. Only an incomplete frame is buffered.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any

import msgpack

from quorate.executor.errors import FrameError

# The version of the messages. A node rejects a worker with another version, which can happen if the package is
# upgraded on disk while the node runs.
PROTOCOL = 8
BACKGROUND_S = 10.0  # after a drain, how long a worker may wait for the threads that its finished tasks have left
FRAME_BYTES_MAX = 16 * 1024 * 1024
_LENGTH = struct.Struct(">I")

Message = list[Any]


def encode_frame(message: Sequence[object]) -> bytes:
    """Encode a message as a frame. Raises `FrameError` if it exceeds the size limit."""
    body: bytes = msgpack.packb(message)
    if len(body) > FRAME_BYTES_MAX:
        raise FrameError(f"a frame of {len(body)} bytes exceeds the limit of {FRAME_BYTES_MAX}")
    return _LENGTH.pack(len(body)) + body


class FrameReader:
    """Splits a byte stream into messages, buffering at most one incomplete frame.

    With `nested_tuples`, the arrays inside a message are decoded as tuples, from which named tuples are built faster.
    """

    def __init__(self, *, nested_tuples: bool = False) -> None:
        self._nested_tuples = nested_tuples
        self._partial = bytearray()

    def feed(self, data: bytes) -> list[Message]:
        """Add bytes and return the messages that are now complete. Raises `FrameError` for invalid data."""
        if self._partial:
            self._partial += data
            if len(self._partial) < _LENGTH.size + self._body_length(self._partial, 0):
                return []
            data, self._partial = bytes(self._partial), bytearray()
        messages: list[Message] = []
        start, size = 0, len(data)
        while size - start >= _LENGTH.size:
            end = start + _LENGTH.size + self._body_length(data, start)
            if end > size:
                break
            messages.append(_unpack(data[start + _LENGTH.size : end], self._nested_tuples))
            start = end
        if start < size:
            self._partial += data[start:]
        return messages

    @staticmethod
    def _body_length(data: bytes | bytearray, start: int) -> int:
        """Return the body length of the frame at `start`, or 0 if its length prefix is incomplete."""
        if len(data) - start < _LENGTH.size:
            return 0
        length: int = _LENGTH.unpack_from(data, start)[0]
        if length > FRAME_BYTES_MAX:
            raise FrameError(f"a frame header declares {length} bytes, but the limit is {FRAME_BYTES_MAX}")
        return length


def _unpack(body: bytes, nested_tuples: bool) -> Message:
    try:
        message = msgpack.unpackb(body, use_list=not nested_tuples)
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise FrameError(f"a frame of {len(body)} bytes cannot be decoded: {error!r}") from None
    if not isinstance(message, (list, tuple)) or not message or not isinstance(message[0], str):
        raise FrameError("a frame contains no message: expected a list that starts with the message type")
    return list(message)
