"""Encodes and decodes the frames that nodes exchange.

A frame is a big-endian u32 length, the big-endian u32 CRC32C of the body, and the body: a msgpack map with a "type".
The CRC is needed because TCP's checksum has only 16 bits and does not cover faulty memory.

Invalid input raises `FrameError`, and cannot make the reader use more memory than one frame. A body contains only plain
data, with strings or bytes as map keys. Pickles and extension types are not allowed, so a peer cannot make this node
instantiate a class.
"""

from __future__ import annotations

import struct
from typing import Any, NoReturn

import msgpack
from crc32c import crc32c

FRAME_BYTES_MAX = 1 << 20  # well above a Raft log entry (under 64 KiB) and a snapshot chunk (128 KiB by default)
HANDSHAKE_BYTES_MAX = 4096  # the frame limit until the handshake has identified the peer
ITEMS_MAX = 65_536  # per list, because msgpack allocates memory for the declared length before it reads the items
_HEAD = struct.Struct(">II")


class FrameError(ValueError):
    """The bytes are not a valid frame. The message gives the reason."""


class FrameTooLong(FrameError):
    """The frame's declared length exceeds the limit."""


class FrameWriter:
    """Encodes frames, reusing one packer because a warm buffer is cheaper. It is not thread-safe."""

    def __init__(self) -> None:
        self._packer = msgpack.Packer(autoreset=True)

    def encode(self, message: dict[str, Any]) -> bytes:
        """Return one frame. `FrameError` means a bug in the caller: the message is too long or not plain data."""
        try:
            body: bytes = self._packer.pack(message)
        except (TypeError, ValueError, OverflowError) as error:
            self._packer.reset()  # otherwise the partly packed message would precede the next one
            raise FrameError(f"a message of type {message.get('type')!r} is not plain data: {error}") from None
        if len(body) > FRAME_BYTES_MAX:
            kind = message.get("type")
            raise FrameError(f"a message of type {kind!r} takes {len(body)} bytes, the limit is {FRAME_BYTES_MAX}")
        return _HEAD.pack(len(body), crc32c(body)) + body


class FrameReader:
    """Splits a byte stream into messages, and buffers the bytes that have not been decoded yet."""

    def __init__(self, body_bytes_max: int = HANDSHAKE_BYTES_MAX) -> None:
        self.body_bytes_max = body_bytes_max  # the owner raises it once the peer is identified
        self._data: bytes | bytearray = b""

    def add(self, data: bytes) -> None:
        if not self._data:
            self._data = data
            return
        if isinstance(self._data, bytes):
            self._data = bytearray(self._data)
        self._data += data

    def take(self, most: int | None = None) -> list[dict[str, Any]]:
        """Return the complete messages, up to `most`. After a `FrameError`, the reader is unusable."""
        data, start, size = self._data, 0, len(self._data)
        messages: list[dict[str, Any]] = []
        while size - start >= _HEAD.size and (most is None or len(messages) < most):
            length, checksum = _HEAD.unpack_from(data, start)
            if length > self.body_bytes_max:
                raise FrameTooLong(f"a frame announces {length} bytes, the limit is {self.body_bytes_max}")
            end = start + _HEAD.size + length
            if end > size:
                break
            body = data[start + _HEAD.size : end]
            if crc32c(body) != checksum:
                raise FrameError(f"a frame of {length} bytes does not match its checksum")
            messages.append(_unpack(body))
            start = end
        if start:
            self._data = data[start:]
        return messages


def _unpack(body: bytes | bytearray) -> dict[str, Any]:
    try:
        message = msgpack.unpackb(
            body,
            ext_hook=_no_extension,
            max_ext_len=0,  # timestamps bypass `ext_hook`
            max_array_len=min(ITEMS_MAX, len(body)),
        )
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        reason = str(error) or type(error).__name__
        raise FrameError(f"a frame of {len(body)} bytes is not valid msgpack of plain data: {reason}") from None
    if not isinstance(message, dict) or not isinstance(message.get("type"), str):
        raise FrameError("a frame holds no message: a map with a type was expected")
    return message


def _no_extension(code: int, _: bytes) -> NoReturn:
    raise ValueError(f"extension type {code}")
