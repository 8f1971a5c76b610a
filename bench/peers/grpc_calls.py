"""A minimal gRPC client that keeps a fixed number of calls in flight, on one thread and one connection.

It generates the load for the etcd benchmark. grpcio with 64 threads uses half a core and reaches half of a Go client's
throughput, which would make etcd look slower than it is. Here a call is one precomputed HEADERS frame and one DATA
frame. Responses are only counted: a stream that ends with data has succeeded, because gRPC errors carry none. This is
suitable only for benchmarks on loopback.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator

from bench.harness.callers import CallResults

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# HTTP/2 frame types, and then frame flags.
DATA, HEADERS, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0x0, 0x1, 0x4, 0x6, 0x7, 0x8
END_STREAM, ACK, END_HEADERS = 0x1, 0x1, 0x4
FRAME_HEADER_BYTES = 9
WINDOW_GROWTH_BYTES = (1 << 31) - 1 - 65_535  # the HTTP/2 maximum, enough for all responses of a run
STALLED_AFTER_S = 10.0
RECEIVE_BYTES = 1 << 16


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    """Encode an HTTP/2 frame: 3 bytes of length, the type, the flags, 4 bytes of stream ID, and the payload."""
    return len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + payload


def _literal(name: bytes, value: bytes) -> bytes:
    """Encode a header field without indexing, so that every call has the same bytes (RFC 7541, 6.2.2)."""
    return b"\x00" + bytes((len(name),)) + name + bytes((len(value),)) + value


def _headers(authority: str, method: str) -> bytes:
    post, http = b"\x83", b"\x86"  # entries 3 and 6 of the static table
    return (
        post
        + http
        + _literal(b":path", method.encode())
        + _literal(b":authority", authority.encode())
        + _literal(b"te", b"trailers")
        + _literal(b"content-type", b"application/grpc")
    )


class Calls:
    """A single-use load generator. `requests` yields the encoded messages."""

    def __init__(self, address: str, method: str, requests: Iterator[bytes]) -> None:
        host, _, port = address.rpartition(":")
        self._requests = requests
        self._headers = _headers(address, method)
        self._socket = socket.create_connection((host, int(port)), timeout=STALLED_AFTER_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        growth = _frame(WINDOW_UPDATE, 0, 0, WINDOW_GROWTH_BYTES.to_bytes(4, "big"))
        self._socket.sendall(PREFACE + _frame(SETTINGS, 0, 0, b"") + growth)
        self._received = bytearray()
        self._next_stream = 1
        self._sent_at: dict[int, float] = {}
        self._with_data: set[int] = set()  # open streams that have received a DATA frame
        self._out = bytearray()  # frames that have not been sent yet
        self._answered_at: list[float] = []
        self._latencies_s: list[float] = []
        self._failed = 0

    def run(self, *, callers: int, seconds: float) -> CallResults:
        """Run a closed loop like `bench.harness.callers.closed_loop`: each response triggers the next call."""
        began = time.perf_counter()
        until = began + seconds
        for _ in range(callers):
            self._send(began)
        while self._sent_at:
            self._flush()
            self._received += self._socket.recv(RECEIVE_BYTES)
            now = time.perf_counter()
            for ended in self._ended_streams():
                sent_at = self._sent_at.pop(ended)
                if ended in self._with_data:
                    self._with_data.remove(ended)
                    self._answered_at.append(now)
                    self._latencies_s.append(now - sent_at)
                else:
                    self._failed += 1
                if now < until:
                    self._send(now)
        elapsed_s = time.perf_counter() - began
        self._socket.close()
        return CallResults.of(elapsed_s, self._answered_at, self._latencies_s, self._failed)

    def _send(self, now: float) -> None:
        """Buffer one call on a new stream. The streams of a client have odd IDs."""
        stream, self._next_stream = self._next_stream, self._next_stream + 2
        message = next(self._requests)
        self._out += _frame(HEADERS, END_HEADERS, stream, self._headers)
        # gRPC prefixes a message with a compression flag and its length.
        self._out += _frame(DATA, END_STREAM, stream, b"\x00" + len(message).to_bytes(4, "big") + message)
        self._sent_at[stream] = now

    def _flush(self) -> None:
        if self._out:
            self._socket.sendall(self._out)
            self._out.clear()

    def _ended_streams(self) -> Iterator[int]:
        """Consume the complete frames that have been received, and yield the streams that ended."""
        data, offset = self._received, 0
        while len(data) - offset >= FRAME_HEADER_BYTES:
            length = int.from_bytes(data[offset : offset + 3], "big")
            stop = offset + FRAME_HEADER_BYTES + length
            if stop > len(data):
                break
            kind, flags = data[offset + 3], data[offset + 4]
            stream = int.from_bytes(data[offset + 5 : offset + 9], "big")
            payload = bytes(data[offset + FRAME_HEADER_BYTES : stop])
            offset = stop
            if kind in (SETTINGS, PING) and not flags & ACK:
                self._out += _frame(kind, ACK, 0, payload if kind == PING else b"")
            elif kind == GOAWAY:
                raise RuntimeError(f"the server closed the connection: {payload[8:]!r}")
            elif kind == DATA:
                self._with_data.add(stream)
            elif kind == HEADERS and flags & END_STREAM:
                yield stream
        del data[:offset]
