"""The client side of the submit port: a connection to each node for frequent submits, and another for waits.

The *submit port* is a TCP port that takes the messages of gRPC's Submit and Wait at a lower cost (`submit_frames.py`).
A node advertises it in its responses to submits, with a random *proof* that it repeats as the greeting on each
connection.

A request falls back to gRPC if the connection is missing, is busy or breaks. That is safe because the task keeps its
key, so a repeated submit is the same task. Connections are opened in the background, so that an unreachable port delays
no submit.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import threading
import time
from collections.abc import AsyncGenerator, Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, cast
from weakref import finalize

import grpc
from google.protobuf.message import DecodeError

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.caller_errors import CODES, error_of_code, timed_out
from quorate.cluster.rpc.node_sockets import host_of, open_socket, timeout_until, tls_context, verified_name
from quorate.cluster.rpc.submit_frames import IDLE_S, OK, SUBMIT, WAIT, Frame, FrameReader
from quorate.cluster.values.errors import Unavailable

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access

CONNECT_S = 2.0  # timeout for connecting and for the handshake
TASKS_MAX = 100  # per call; larger calls gain little, and gRPC does part of its work without the GIL
CONNECT_EVERY_S = 30.0  # retry interval for an unreachable port
RECEIVE_BYTES = 65_536
METHODS = ("Submit", "Wait")

Request = pb.SubmitRequest | pb.WaitRequest
Response = pb.SubmitResponse | pb.WaitResponse


@dataclass(slots=True)
class _NodeLink:
    """The state of the connection to one node for one method.

    `used_s` and `connect_attempt_s` are the monotonic times of the last request and the last attempt to connect.
    `link` is the `_Link` or `_AsyncLink`, or None. `busy` is held during a request, and `is_closed` means that the
    client has been closed.
    """

    used_s: float = field(default_factory=time.monotonic)
    connect_attempt_s: float = 0.0
    link: Any = None
    is_closed: bool = False
    busy: threading.Lock = field(default_factory=threading.Lock)

    def wants_link(self) -> bool:
        """Record a call over gRPC, and return whether to connect now.

        The first call never connects, because many programs exit after it.
        """
        now = time.monotonic()
        before, self.used_s = self.used_s, now
        is_frequent = now - before < IDLE_S
        if self.link is not None or not is_frequent or now - self.connect_attempt_s < CONNECT_EVERY_S:
            return False
        self.connect_attempt_s = now
        return True

    def try_acquire(self, request: Request) -> bool:
        """Return whether the connection can take this request. If so, `busy` has been acquired."""
        count = len(request.keys if isinstance(request, pb.WaitRequest) else request.tasks)
        return self.link is not None and count <= TASKS_MAX and self.busy.acquire(blocking=False)

    @contextlib.contextmanager
    def in_use(self, address: str) -> Iterator[Any]:
        """Yield the connection, or None if it was idle for too long. Raises `Unavailable` on a timeout.

        Call this after `try_acquire`; it releases `busy`. Any error drops the connection, so that a late response
        cannot be mistaken for that of the next request. Connection and protocol errors are suppressed, so that the
        caller falls back to gRPC.
        """
        now = time.monotonic()
        before, self.used_s = self.used_s, now
        try:
            if now - before > IDLE_S:
                self.drop()
            yield self.link
        except TimeoutError:
            self.drop()
            raise timed_out(address) from None
        except (OSError, ValueError):
            self.drop()
        except BaseException:  # including exceptions from signal handlers
            self.drop()
            raise
        finally:
            self.busy.release()

    def drop(self) -> None:
        """Close the connection, and allow a new one to be opened immediately."""
        link, self.link = self.link, None
        self.connect_attempt_s = 0.0
        if link is not None:
            link.close()


class _Links:
    """A client's connections, by address and by whether they are for waits."""

    def __init__(self, access: Access | None) -> None:
        self._access = access
        self._nodes: dict[tuple[str, bool], _NodeLink] = {}
        self._ports: dict[str, pb.SubmitPort] = {}

    def _acquire(self, address: str, request: Request) -> _NodeLink | None:
        node = self._nodes.get((address, isinstance(request, pb.WaitRequest)))
        return node if node is not None and node.try_acquire(request) else None

    def _to_connect(self, address: str, answer: Response) -> tuple[_NodeLink, pb.SubmitPort] | None:
        """Note a gRPC response, and return the connection to open now, if any."""
        if isinstance(answer, pb.SubmitResponse):
            self._ports[address] = answer.submit_port
        is_wait, port = isinstance(answer, pb.WaitResponse), self._ports.get(address)
        if port is None or not port.port or (is_wait and not port.serves_waits):
            return None
        if (node := self._nodes.get((address, is_wait))) is None:
            self._nodes[address, is_wait] = _NodeLink()
            return None
        return (node, port) if node.wants_link() else None


class SubmitLinks(_Links):
    """The submit port connections of a blocking client. They use the same credentials as gRPC."""

    def call(self, address: str, request: Request, timeout_s: float) -> Response | None:
        """Return the response, or None if the caller must use gRPC. Raises the same errors as a gRPC call."""
        frame = None
        if (node := self._acquire(address, request)) is not None:
            with node.in_use(address) as link:
                frame = link and link.exchange(_request_frame(request, timeout_s), timeout_s)
        return None if frame is None else _parse_response(address, request, frame)

    def learn(self, address: str, answer: Response) -> None:
        """Note a gRPC response, and connect to the node's submit port if such calls are frequent."""
        if wanted := self._to_connect(address, answer):
            threading.Thread(
                target=self._connect, args=(address, *wanted), name="quorate-submit-port", daemon=True
            ).start()

    def _connect(self, address: str, node: _NodeLink, port: pb.SubmitPort) -> None:
        with contextlib.suppress(OSError, ValueError):
            link = _Link(address, port.port, self._access)
            try:
                link.handshake(port.proof, _token(self._access))
            except BaseException:
                link.close()
                raise
            node.link = link
            if node.is_closed:  # closed while connecting
                node.drop()

    def close(self) -> None:
        nodes, self._nodes = self._nodes, {}
        for node in nodes.values():
            node.is_closed = True
            node.drop()


class _Link:
    """One blocking connection. Its methods raise `OSError` or `ValueError`."""

    def __init__(self, address: str, port: int, access: Access | None) -> None:
        self._socket = open_socket(address, port, access, CONNECT_S)
        self._reader = FrameReader()
        self.close = finalize(self, self._socket.close)  # also runs if the client is never closed

    def handshake(self, proof: bytes, token: bytes) -> None:
        """Check that the node greets with `proof`, and only then send the API token."""
        self._socket.settimeout(CONNECT_S)
        _check_greeting(self._receive(CONNECT_S), proof)
        _check_token_accepted(self.exchange(Frame(OK, after_ms=0, message=token), CONNECT_S))

    def exchange(self, frame: Frame, timeout_s: float) -> Frame:
        self._socket.settimeout(timeout_s)
        self._socket.sendall(frame.encode())
        return self._receive(timeout_s)

    def _receive(self, timeout_s: float) -> Frame:
        deadline = time.monotonic() + timeout_s
        while True:
            data = self._socket.recv(RECEIVE_BYTES)
            if not data:
                raise ConnectionResetError("the node has closed the connection")
            if (frame := self._reader.feed(data)) is not None:
                return frame
            self._socket.settimeout(timeout_until(deadline))


class AsyncSubmitLinks(_Links):
    """The asyncio version of `SubmitLinks`, for one event loop."""

    def __init__(self, access: Access | None) -> None:
        super().__init__(access)
        self._lifetime: AsyncGenerator[None, None] | None = None
        self._connecting: set[asyncio.Task[None]] = set()

    async def call(self, address: str, request: Request, timeout_s: float) -> Response | None:
        frame = None
        if (node := self._acquire(address, request)) is not None:
            with node.in_use(address) as link:
                frame = link and await link.exchange(_request_frame(request, timeout_s), timeout_s)
        return None if frame is None else _parse_response(address, request, frame)

    def learn(self, address: str, answer: Response) -> None:
        if wanted := self._to_connect(address, answer):
            attempt = asyncio.create_task(self._connect(address, *wanted), name="quorate-submit-port")
            self._connecting.add(attempt)
            attempt.add_done_callback(self._connecting.discard)

    async def _connect(self, address: str, node: _NodeLink, port: pb.SubmitPort) -> None:
        with contextlib.suppress(OSError, ValueError):
            async with asyncio.timeout(CONNECT_S):
                tls, name = tls_context(self._access), verified_name(address, self._access)
                _, link = await asyncio.get_running_loop().create_connection(
                    _AsyncLink, host_of(address), port.port, ssl=tls, server_hostname=name if tls else None
                )
                try:
                    await link.handshake(port.proof, _token(self._access))
                except BaseException:
                    link.close()
                    raise
            node.link = link
            if self._lifetime is None:
                self._lifetime = _drop_at_end(self._nodes)
                await anext(self._lifetime)

    async def close(self) -> None:
        for attempt in self._connecting:
            attempt.cancel()
        await asyncio.gather(*self._connecting, return_exceptions=True)
        lifetime, self._lifetime = self._lifetime, None
        if lifetime is not None:
            await lifetime.aclose()


async def _drop_at_end(nodes: dict[tuple[str, bool], _NodeLink]) -> AsyncGenerator[None, None]:
    """Close the connections when this generator is closed.

    A transport can be closed only while its loop runs. asyncio has no shutdown callback, but `asyncio.run` closes all
    unfinished generators.
    """
    try:
        yield
    finally:
        while nodes:
            _, node = nodes.popitem()
            node.drop()


class _AsyncLink(asyncio.Protocol):
    """The asyncio version of `_Link`. `_next` is the future of the next frame from the node."""

    def __init__(self) -> None:
        self._reader = FrameReader()
        self._transport: asyncio.Transport | None = None
        self._next: asyncio.Future[Frame] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports do not inherit from it

    def data_received(self, data: bytes) -> None:
        try:
            frame = self._reader.feed(data)
        except ValueError as error:
            self.connection_lost(error)
            self.close()
            return
        if frame is not None and not self._next.done():
            self._next.set_result(frame)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._next.done():
            self._next.set_exception(ConnectionResetError("the node has closed the connection"))
            self._next.exception()  # mark it as retrieved, in case it is never awaited

    async def handshake(self, proof: bytes, token: bytes) -> None:
        _check_greeting(await self._next, proof)
        _check_token_accepted(await self.exchange(Frame(OK, after_ms=0, message=token), CONNECT_S))

    async def exchange(self, frame: Frame, timeout_s: float) -> Frame:
        assert self._transport is not None
        if self._transport.is_closing():
            raise ConnectionResetError("the connection is closed")
        self._next = asyncio.get_running_loop().create_future()
        self._transport.write(frame.encode())
        async with asyncio.timeout(timeout_s):
            return await self._next

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()


def _request_frame(request: Request, timeout_s: float) -> Frame:
    code = WAIT if isinstance(request, pb.WaitRequest) else SUBMIT
    return Frame(code, max(1, int(timeout_s * 1000)), request.SerializeToString())


def _parse_response(address: str, request: Request, frame: Frame) -> Response:
    if frame.code == OK:
        try:
            return (pb.WaitResponse if isinstance(request, pb.WaitRequest) else pb.SubmitResponse).FromString(
                frame.message
            )
        except DecodeError as error:
            raise Unavailable(f"{address} sent a response that cannot be decoded") from error
    retry_after_s = frame.after_ms / 1000 if frame.after_ms else None
    code = CODES.get(frame.code, grpc.StatusCode.UNKNOWN)
    raise error_of_code(address, code, frame.message.decode("utf-8", "replace"), retry_after_s)


def _check_greeting(frame: Frame, proof: bytes) -> None:
    if not hmac.compare_digest(frame.message, proof):
        raise ValueError("a different process is listening on the submit port")


def _check_token_accepted(frame: Frame) -> None:
    if frame.code != OK:
        raise ValueError(frame.message.decode("utf-8", "replace"))


def _token(access: Access | None) -> bytes:
    tokens = () if access is None else access.tokens()
    return tokens[0].encode() if tokens else b""
