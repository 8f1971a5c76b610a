"""Unary gRPC calls over Python's own sockets, for processes in which grpcio's C core must not start.

The core has threads and descriptors that do not survive Celery's forks (`docs/decisions/0042-celery-without-grpcio.md`).
`SocketChannel` has the part of `grpc.Channel` that `Channels` uses, and fails with the errors that `caller_errors.py`
expects. The caller's thread or greenlet does a call's I/O, on a connection that it has to itself meanwhile.
"""

from __future__ import annotations

import math
import socket
import ssl
import struct
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote
from weakref import finalize

import grpc
from google.protobuf.message import DecodeError
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import H2Error
from h2.settings import SettingCodes

from quorate.cluster.rpc.caller_errors import CODES, NO_ADDRESS, NO_CONNECTION
from quorate.cluster.rpc.node_sockets import open_socket, timeout_until
from quorate.cluster.rpc.submit_frames import IDLE_S
from quorate.executor.internal_api import CONNECT_TIMEOUT_MS, MESSAGE_BYTES_MAX

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access

IDLE_CONNECTIONS_MAX = 8  # per node; the one that has been idle longest is closed
IDLE_CHECK_EVERY_S = 0.5
RECEIVE_BYTES = 65_536
TIMEOUT_S_MAX = 99_999.0  # the header has at most eight digits, of milliseconds
PREFIX = struct.Struct(">?I")  # of a gRPC message: whether it is compressed, and its length
FRAME_HEADER_BYTES, GOAWAY = 9, 7
# For a proxy's own response. A client treats the codes of all other HTTP statuses like UNAVAILABLE.
HTTP_CODES = {
    "401": grpc.StatusCode.UNAUTHENTICATED,
    "403": grpc.StatusCode.PERMISSION_DENIED,
    "404": grpc.StatusCode.UNIMPLEMENTED,
}

Metadata = Sequence[tuple[str, str]]


class CallFailed(grpc.RpcError):
    def __init__(self, code: grpc.StatusCode, details: str, trailers: Metadata = ()) -> None:
        super().__init__(details)
        self._code, self._trailers = code, trailers

    def code(self) -> grpc.StatusCode:
        return self._code

    def details(self) -> str:
        return str(self)

    def trailing_metadata(self) -> Any:
        return self._trailers


class SocketChannel:
    """A pool of connections to one node. Thread-safe. A call in progress outlasts `close`, until its deadline."""

    def __init__(self, address: str, access: Access | None) -> None:
        self._address, self._access = address, access
        self._idle: deque[_Connection] = deque(maxlen=IDLE_CONNECTIONS_MAX)
        self._checking = threading.Lock()  # held while a thread checks the idle connections

    def unary_unary(
        self, path: str, request_serializer: Any = bytes, response_deserializer: Any = bytes, **_: object
    ) -> _Method:
        return _Method(self, path, request_serializer, response_deserializer)

    def take(self, deadline: float) -> _Connection:
        """Return an idle connection, or else a new one. Raises `CallFailed`, or `ValueError` for bad TLS files."""
        with suppress(IndexError):
            while not (connection := self._idle.pop()).is_reusable():
                connection.close()
            return connection
        try:
            return _Connection(self._address, self._access, min(deadline, time.monotonic() + CONNECT_TIMEOUT_MS / 1000))
        except (OSError, H2Error) as error:
            phrase = NO_ADDRESS[0] if isinstance(error, socket.gaierror) else NO_CONNECTION[0]
            raise _failure(f"{phrase}; last error: {error}", deadline) from None

    def give_back(self, connection: _Connection) -> None:
        connection.used_s = time.monotonic()
        self._idle.append(connection)
        if self._checking.acquire(blocking=False):
            try:
                threading.Thread(target=self._check_idle, name="quorate-idle-connections", daemon=True).start()
            except RuntimeError:  # the interpreter is exiting, or the process has too many threads
                self._checking.release()

    def _check_idle(self) -> None:
        """Close idle connections that cannot be reused, until none is left. A node's shutdown waits for that."""
        while True:
            time.sleep(IDLE_CHECK_EVERY_S)
            for connection in self._idle.copy():
                with suppress(ValueError):  # a call has taken it
                    self._idle.remove(connection)
                    if connection.is_reusable():
                        self._idle.append(connection)
                    else:
                        connection.close()
            self._checking.release()
            if not (self._idle and self._checking.acquire(blocking=False)):
                return

    def close(self) -> None:
        idle, self._idle = self._idle, deque(maxlen=0)
        for connection in idle.copy():
            connection.close()


@dataclass(frozen=True, slots=True)
class _Method:
    channel: SocketChannel
    path: str
    serialize: Callable[[Any], bytes]
    deserialize: Callable[[bytes], Any]

    def __call__(self, request: Any, timeout: float, metadata: Metadata | None) -> Any:
        call = self.future(request, timeout, metadata)
        try:
            return call.result(math.inf)
        finally:
            call.cancel()

    def future(self, request: Any, timeout: float, metadata: Metadata | None) -> _Call:
        return _Call(self, self.serialize(request), min(timeout, TIMEOUT_S_MAX), metadata or ())


class _Call:
    """One call, which advances only during `result`. `cancel` must follow in any case."""

    def __init__(self, method: _Method, message: bytes, timeout_s: float, metadata: Metadata) -> None:
        self._method, self._deadline = method, time.monotonic() + timeout_s
        self._request = memoryview(PREFIX.pack(False, len(message)) + message)  # the part that is still to be sent
        self._response = bytearray()
        self._headers: dict[str, str] = {}  # of the response, with its trailers
        self._has_ended = False
        self._connection = connection = method.channel.take(self._deadline)
        self._stream = connection.http.get_next_available_stream_id()
        timeout = ("grpc-timeout", f"{math.ceil(timeout_until(self._deadline) * 1000)}m")
        try:
            connection.http.send_headers(
                self._stream, [(":path", method.path), *connection.headers, timeout, *metadata]
            )
        except H2Error as error:  # an overloaded server may allow no streams
            connection.close()
            raise _failure(f"the call cannot start: {error}", self._deadline) from None

    def result(self, timeout_s: float) -> Any:
        """Return the response. Raises `CallFailed`, or `grpc.FutureTimeoutError` if the call is still in progress."""
        until = min(self._deadline, time.monotonic() + timeout_s)
        try:
            while not self._has_ended and time.monotonic() < until:
                self._queue_request()
                with suppress(TimeoutError):
                    for event in self._connection.exchange(timeout_until(until)):
                        self._handle(event)
        except (OSError, H2Error) as error:
            raise _failure(f"the connection broke: {error}", self._deadline) from None
        if not self._has_ended:
            raise grpc.FutureTimeoutError() if until < self._deadline else _failure("no response", self._deadline)
        return self._parse_response()

    def cancel(self) -> None:
        """Release the connection. Unless the call is complete, it is closed, which cancels the call on the node."""
        if self._has_ended and not self._request:
            self._method.channel.give_back(self._connection)
        else:
            self._connection.close()

    def _queue_request(self) -> None:
        """Queue as much of the request as flow control allows."""
        http = self._connection.http
        while (
            self._request
            and (size := min(http.local_flow_control_window(self._stream), http.max_outbound_frame_size)) > 0
        ):
            part, self._request = self._request[:size], self._request[size:]
            http.send_data(self._stream, bytes(part), end_stream=not self._request)

    def _handle(self, event: events.Event) -> None:
        if self._has_ended or getattr(event, "stream_id", None) != self._stream:
            return
        match event:
            case events.ResponseReceived() | events.TrailersReceived():
                self._headers |= {name.decode("latin-1"): value.decode("latin-1") for name, value in event.headers}
            case events.DataReceived():
                self._response += event.data
                self._connection.http.acknowledge_received_data(event.flow_controlled_length, self._stream)
                if len(self._response) > PREFIX.size + MESSAGE_BYTES_MAX:
                    raise CallFailed(
                        grpc.StatusCode.RESOURCE_EXHAUSTED, f"the response exceeds {MESSAGE_BYTES_MAX} bytes"
                    )
            case events.StreamEnded():
                self._has_ended = True
            case events.StreamReset():
                raise _failure(f"the call was reset with HTTP/2 error {event.error_code}", self._deadline)

    def _parse_response(self) -> Any:
        status, http_status = self._headers.get("grpc-status", ""), self._headers.get(":status", "")
        if not status.isdecimal():
            code = HTTP_CODES.get(http_status, grpc.StatusCode.UNAVAILABLE)
            raise CallFailed(code, f"the response is not from a gRPC server, and has HTTP status {http_status}")
        if (code := CODES.get(int(status), grpc.StatusCode.UNKNOWN)) is not grpc.StatusCode.OK:
            raise CallFailed(code, unquote(self._headers.get("grpc-message", "")), tuple(self._headers.items()))
        message = bytes(self._response[PREFIX.size :])
        if self._response.startswith(PREFIX.pack(False, len(message))):
            with suppress(DecodeError):
                return self._method.deserialize(message)
        raise CallFailed(grpc.StatusCode.INTERNAL, "the response cannot be decoded")


class _Connection:
    """An HTTP/2 connection. Its methods raise `OSError` or `H2Error`. It is also closed when it is garbage."""

    def __init__(self, address: str, access: Access | None, deadline: float) -> None:
        self._socket = open_socket(address, int(address.rpartition(":")[2]), access, timeout_until(deadline))
        self.close = finalize(self, _hang_up, self._socket)
        self.used_s = time.monotonic()
        self.headers = (
            (":method", "POST"),
            (":scheme", "https" if access and access.ca else "http"),
            (":authority", (access and access.server_name) or address),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        )
        self._unsent, self._unparsed = memoryview(b""), bytearray()
        self._is_going_away = False
        self.http = H2Connection(H2Configuration(client_side=True))
        self.http.initiate_connection()
        self.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: MESSAGE_BYTES_MAX})
        self.http.increment_flow_control_window(MESSAGE_BYTES_MAX)
        try:  # only its settings show that the server speaks HTTP/2 and has accepted the client's certificate
            while not any(
                isinstance(one, events.RemoteSettingsChanged) for one in self.exchange(timeout_until(deadline))
            ):
                if time.monotonic() >= deadline:
                    raise TimeoutError("timed out")
        except BaseException:
            self.close()
            raise

    def is_reusable(self) -> bool:
        """Read what has arrived since the last call, and return whether the connection can take another."""
        try:
            while time.monotonic() - self.used_s < IDLE_S and not self._is_going_away:
                self._receive(0.0)
        except (BlockingIOError, ssl.SSLWantReadError, TimeoutError):
            return True
        except (OSError, H2Error):
            pass
        return False

    def exchange(self, timeout_s: float) -> list[events.Event]:
        """Send some of the queued frames, or else wait for frames. It can be repeated after a `TimeoutError`."""
        self._unsent = self._unsent or memoryview(self.http.data_to_send())
        if not self._unsent:
            return self._receive(timeout_s)
        self._socket.settimeout(timeout_s)
        self._unsent = self._unsent[self._socket.send(self._unsent) :]
        return []

    def _receive(self, timeout_s: float) -> list[events.Event]:
        self._socket.settimeout(timeout_s)
        if not (data := self._socket.recv(RECEIVE_BYTES)):
            raise ConnectionResetError("the node has closed the connection")
        self._unparsed += data
        received = []
        while len(self._unparsed) >= (size := FRAME_HEADER_BYTES + int.from_bytes(self._unparsed[:3])):
            frame = bytes(self._unparsed[:size])
            del self._unparsed[:size]
            if frame[3] != GOAWAY:  # h2 would reject all later frames, although the server still answers the call
                received += self.http.receive_data(frame)
                continue
            self._is_going_away = True
            if int.from_bytes(frame[FRAME_HEADER_BYTES:][:4]) < self.http.highest_outbound_stream_id:
                raise ConnectionResetError("the node accepts no more calls")
        return received


def _hang_up(opened: socket.socket) -> None:
    with suppress(OSError), opened:
        opened.shutdown(socket.SHUT_RDWR)  # a forked child may still have the descriptor


def _failure(details: str, deadline: float) -> CallFailed:
    is_late = time.monotonic() >= deadline
    return CallFailed(grpc.StatusCode.DEADLINE_EXCEEDED if is_late else grpc.StatusCode.UNAVAILABLE, details)
