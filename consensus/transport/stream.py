"""A non-blocking byte stream over a socket, with optional TLS and a send buffer.

TLS runs on memory buffers instead of wrapping the socket. One `recv` or `send` can then carry many TLS records, and a
TLS connection waits for the same events as a plain one: OpenSSL's need to read before writing never reaches the
selector. Any method may raise `OSError`, including `ssl.SSLError`, after which the connection is unusable.
"""

from __future__ import annotations

import socket
import ssl
from typing import Any

from quorate.consensus.transport.certified_names import certified_names

OUT_BYTES_MAX = 2 << 20  # the send buffer's limit; more would only delay Raft's heartbeats behind entries and snapshots
READ_BYTES = 256 * 1024
TLS_RECORD_BYTES = 16 * 1024  # OpenSSL returns one record per call
# The possible first bytes of a TLS record. A plaintext frame starts with its length, whose first byte is none of these.
_TLS_RECORD_KINDS = range(20, 25)


class NotTls(OSError):
    """The peer does not use TLS. `data` is the bytes that it sent."""

    def __init__(self, data: bytes) -> None:
        super().__init__("the peer does not use TLS")
        self.data = data


class Cipher:
    """A TLS session that encrypts and decrypts bytes in memory."""

    def __init__(self, context: ssl.SSLContext, *, is_server: bool) -> None:
        self._received = ssl.MemoryBIO()
        self._to_send = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._received, self._to_send, server_side=is_server)
        self.is_ready = False
        self._has_received = False

    def certified(self) -> frozenset[str]:
        """Return the names by which the peer's certificate can identify a node."""
        certificate: dict[str, Any] = self._tls.getpeercert() or {}
        names: list[tuple[str, str]] = certificate.get("subjectAltName", ())
        return certified_names(
            (value for kind, value in names if kind == "URI"), (value for kind, value in names if kind == "DNS")
        )

    def advance_handshake(self) -> None:
        try:
            self._tls.do_handshake()
            self.is_ready = True
        except ssl.SSLWantReadError:
            return

    def decrypt(self, data: memoryview) -> bytes:
        """Process received bytes, advancing the handshake if necessary, and return the available plaintext."""
        if not self._has_received:
            if data[0] not in _TLS_RECORD_KINDS:
                raise NotTls(bytes(data))
            self._has_received = True
        self._received.write(data)
        if not self.is_ready:
            self.advance_handshake()
            if not self.is_ready:
                return b""
        parts: list[bytes] = []
        try:
            while self._received.pending or self._tls.pending():
                part = self._tls.read(TLS_RECORD_BYTES)
                if not part:
                    break
                parts.append(part)
        except ssl.SSLWantReadError:
            pass  # the last record is incomplete
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def encrypt(self, data: bytes) -> bytes:
        written = self._tls.write(data)
        while written < len(data):  # OpenSSL takes one 16 KiB record per call
            written += self._tls.write(memoryview(data)[written:])
        return self._to_send.read()

    def to_send(self) -> bytes:
        """Return the pending output of TLS itself: handshake messages, alerts and key updates."""
        return self._to_send.read() if self._to_send.pending else b""


class Stream:
    """A buffered connection. While `unsent_bytes` is not zero, call `flush` whenever the socket is writable."""

    def __init__(self, sock: socket.socket, cipher: Cipher | None) -> None:
        self.sock = sock
        self.cipher = cipher
        self._unsent = bytearray()

    @property
    def unsent_bytes(self) -> int:
        return len(self._unsent)

    def write(self, data: bytes) -> bool:
        """Send the data immediately, or buffer it. Return false and send nothing if the buffer is too full."""
        unsent = self._unsent
        if unsent and len(unsent) + len(data) > OUT_BYTES_MAX:
            return False
        self._send(data if self.cipher is None else self.cipher.encrypt(data))
        return True

    def read(self, buffer: memoryview) -> bytes | None:
        """Return the received data, `b""` if only TLS control data arrived, or `None` at the end of the stream.

        Raise `BlockingIOError` if there is nothing to read.
        """
        count = self.sock.recv_into(buffer)
        if count == 0:
            return None
        if self.cipher is None:
            return bytes(buffer[:count])
        try:
            return self.cipher.decrypt(buffer[:count])
        except ssl.SSLZeroReturnError:
            return None
        finally:
            self.send_tls_output()

    def send_tls_output(self) -> None:
        """Send any pending output of TLS itself, such as handshake messages."""
        if self.cipher is not None and (output := self.cipher.to_send()):
            self._send(output)

    def flush(self) -> None:
        unsent = self._unsent
        with memoryview(unsent) as view:
            sent = self._try_send(view)
        del unsent[:sent]

    def _send(self, data: bytes) -> None:
        if self._unsent:
            self._unsent += data
            return
        sent = self._try_send(data)
        if sent < len(data):
            self._unsent += memoryview(data)[sent:]

    def _try_send(self, data: bytes | memoryview) -> int:
        try:
            return self.sock.send(data)
        except BlockingIOError:
            return 0


def describe_tls_error(error: ssl.SSLError, who: str) -> str:
    """Describe an OpenSSL error in one sentence."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the certificate of {who} is not accepted: {error.verify_message}"
    reason = (error.reason or str(error)).replace("_", " ").lower()
    if "did not return a certificate" in reason:
        return f"{who} presented no certificate"
    if "alert" in reason and ("certificate" in reason or "unknown ca" in reason):
        return f"{who} does not accept the certificate of this node: {reason.partition('alert ')[2]}"
    return f"TLS with {who} failed: {reason}"
