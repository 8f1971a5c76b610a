"""The server side of the submit port, a TCP port that accepts submits and waits at a lower cost than gRPC.

One thread per connection handles its requests in order. A gRPC call wakes about twenty server threads in turn, and this
wakes one. Validation, certificates, tokens and errors are the same as for gRPC.

The node advertises the port over gRPC together with a random *proof*, and greets each connection with that proof so
that the client knows whom it sends its token to. `rpc/submit_frames.py` defines the protocol.
"""

from __future__ import annotations

import contextlib
import logging
import secrets
import socket
import threading
import time
from collections.abc import Callable

import grpc
from google.protobuf.message import DecodeError

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.submit_frames import IDLE_S, OK, PROOF_BYTES, TOKEN_BYTES_MAX, WAIT, Frame, FrameReader
from quorate.cluster.server.call_errors import Aborted, CallContext, DirectCall
from quorate.cluster.server.guard import Guard
from quorate.cluster.server.listening import listen
from quorate.cluster.values.errors import SettingsError

CONNECTIONS_MAX = 512  # further clients use gRPC
TOKEN_CHECK_S = 1.0  # how long a connection can still submit after its token was revoked
HANDSHAKE_S = 5.0
IDLE_TIMEOUT_S = 2 * IDLE_S  # longer than the client's, so that the client gives up first
ACCEPT_RETRY_S = 0.1  # pause after a failed accept, such as for lack of file descriptors
RECEIVE_BYTES = 65_536

_log = logging.getLogger(__name__)


class SubmitServer:
    """Accepts requests at `address`, where port 0 means any free port, and passes them to `submit` or `wait`.

    The node advertises `advertised_port` to clients, or the bound port if that is 0. `guard` has the TLS and token
    settings.
    """

    def __init__(
        self,
        submit: Callable[[pb.SubmitRequest, CallContext], pb.SubmitResponse],
        wait: Callable[[pb.WaitRequest, CallContext], pb.WaitResponse],
        address: str,
        advertised_port: int,
        guard: Guard,
    ) -> None:
        self._submit = submit
        self._wait = wait
        self._address = address
        self._advertised_port = advertised_port
        self._guard = guard
        self._proof = secrets.token_bytes(PROOF_BYTES)
        self._listener: socket.socket | None = None
        self._connections: set[socket.socket] = set()

    def start(self) -> pb.SubmitPort | None:
        """Start listening and return the port to advertise.

        Raises `SettingsError` if a specific port cannot be bound. For port 0 it returns None instead, because a node
        also works without a submit port.
        """
        host, _, port = self._address.rpartition(":")
        try:
            listener = listen(self._address)
        except OSError as error:
            if int(port) == 0:
                _log.warning("no_submit_port host=%s why=%s: clients will submit over gRPC", host, error.strerror)
                return None
            raise SettingsError(
                f"--submit-port: {self._address} cannot be bound: {error.strerror}; choose another port, 0 for any "
                "free port, or -1 to disable it"
            ) from None
        self._listener = listener
        threading.Thread(target=self._accept, args=(listener,), name="submit-port", daemon=True).start()
        return pb.SubmitPort(
            port=self._advertised_port or listener.getsockname()[1], proof=self._proof, serves_waits=True
        )

    def stop(self) -> None:
        """Stop accepting submits. Those in progress are still answered. Idempotent."""
        listener, self._listener = self._listener, None
        if listener is None:
            return
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)  # wakes `accept`
        listener.close()
        for connection in list(self._connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RD)

    def _accept(self, listener: socket.socket) -> None:
        while self._listener is listener:
            try:
                connection, _ = listener.accept()
            except OSError as error:
                if self._listener is listener:
                    _log.warning("submit_port_cannot_accept why=%s", error.strerror)
                    time.sleep(ACCEPT_RETRY_S)
                continue
            if len(self._connections) >= CONNECTIONS_MAX:
                connection.close()
                continue
            self._connections.add(connection)
            threading.Thread(target=self._serve, args=(connection,), name="submits", daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        """Serve one connection until it ends."""
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.settimeout(HANDSHAKE_S)
            link = connection  # the socket to read and write, which with TLS is a wrapper
            if self._guard.context is not None:
                tls_context = self._guard.context.context()
                # `wrap_socket` detaches the socket that it is given, and `stop` still needs `connection`.
                link = tls_context.wrap_socket(connection.dup(), server_side=True)
            with link:
                if (token := self._handshake(link)) is not None:
                    link.settimeout(IDLE_TIMEOUT_S)
                    self._answer_all(link, token)
        except (OSError, ValueError) as error:  # the client disconnected, was idle for too long, or broke the protocol
            _log.debug("submit_connection_ended why=%s", error)
        finally:
            self._connections.discard(connection)
            connection.close()

    def _handshake(self, link: socket.socket) -> str | None:
        """Send the proof, and return the client's token, or None if the client may not submit, which includes waiting."""
        link.sendall(Frame(OK, 0, self._proof).encode())
        hello = _receive(link, FrameReader(TOKEN_BYTES_MAX))
        if hello is None:
            return None
        token = hello.message.decode("utf-8", "replace")
        refusal = self._guard.refusal("Submit", token)
        link.sendall((Frame(OK, 0, b"") if refusal is None else _refused(*refusal)).encode())
        return token if refusal is None else None

    def _answer_all(self, link: socket.socket, token: str) -> None:
        """Answer requests until the client disconnects, its token is revoked, or the server stops."""
        reader, verified_s = FrameReader(), time.monotonic()
        while (frame := _receive(link, reader)) is not None and self._listener is not None:
            if time.monotonic() - verified_s >= TOKEN_CHECK_S:
                if self._guard.refusal("Submit", token) is not None:
                    return  # the client repeats the request over gRPC, with the token that it has by now
                verified_s = time.monotonic()
            call = DirectCall(timeout_s=frame.after_ms / 1000)  # in a request, this field is the timeout
            try:
                if frame.code == WAIT:
                    answer = Frame(
                        OK, 0, self._wait(pb.WaitRequest.FromString(frame.message), call).SerializeToString()
                    )
                else:
                    request = pb.SubmitRequest.FromString(frame.message)
                    answer = Frame(OK, 0, self._submit(request, call).SerializeToString())
            except DecodeError as error:
                answer = _refused(grpc.StatusCode.INVALID_ARGUMENT, f"malformed request: {error}")
            except Aborted:
                answer = _refused(call.code, call.details, call.retry_after_s or 0.0)
            link.sendall(answer.encode())


def _refused(code: grpc.StatusCode, details: str, retry_after_s: float = 0.0) -> Frame:
    return Frame(code.value[0], round(retry_after_s * 1000), details.encode())


def _receive(link: socket.socket, reader: FrameReader) -> Frame | None:
    """Return the next frame, or None if the client has closed the connection. Raises `OSError` or `ValueError`."""
    while data := link.recv(RECEIVE_BYTES):
        if (frame := reader.feed(data)) is not None:
            return frame
    return None
