"""An asyncio HTTP/1.1 client for one host, with a pool of keep-alive connections.

Each concurrent request has its own connection, and httptools parses the responses. Cancelling a request closes its
connection, so that a late response cannot be mistaken for that of another request.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import cast

import httptools

HEAD_BYTES_MAX = 256 << 10  # of a response's status line and headers


class NoHttpResponse(Exception):
    """No valid HTTP response was received."""


class _ClosedBeforeResponse(NoHttpResponse):
    """The server closed the connection before sending a status and headers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpResponse:
    """An HTTP response.

    Header names are lowercase, and the last value of a repeated header wins. An oversized `body` is truncated somewhere
    after the size limit.
    """

    status: int
    headers: Mapping[str, str]
    body: bytes


class Connections:
    """A connection pool for one host and port, used from one event loop. Without `tls`, it is unencrypted."""

    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None, *, body_bytes_max: int) -> None:
        self._host = host
        self._port = port
        self._tls = tls
        self._body_bytes_max = body_bytes_max
        # Idle connections. The pool grows to the peak number of concurrent requests.
        self._idle: list[_Connection] = []

    async def send(self, request: bytes) -> HttpResponse:
        """Send a complete request, which must be safe to send twice, and return the response.

        Raises `OSError` if the connection fails, and `NoHttpResponse` if there is no valid response.
        """
        while self._idle:
            connection = self._idle.pop()
            if connection.is_open:
                # The server may have just closed this idle connection. If so, retry on a new one.
                with contextlib.suppress(_ClosedBeforeResponse):
                    return await self._send_on(connection, request)
                break
        _, connection = await asyncio.get_running_loop().create_connection(
            lambda: _Connection(self._body_bytes_max), self._host, self._port, ssl=self._tls
        )
        return await self._send_on(connection, request)

    async def _send_on(self, connection: _Connection, request: bytes) -> HttpResponse:
        response = await connection.send(request)
        if connection.is_open:
            self._idle.append(connection)
        return response

    def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            self._idle.pop().close()


class _Connection(asyncio.Protocol):
    """Carries one request at a time."""

    _transport: asyncio.Transport

    def __init__(self, body_bytes_max: int) -> None:
        self._body_bytes_max = body_bytes_max
        self._parser = httptools.HttpResponseParser(self)
        self._response: asyncio.Future[HttpResponse] | None = None
        self._status = self._head_bytes = 0  # the status stays 0 until all headers have arrived
        self._headers: dict[str, str] = {}
        self._body = bytearray()
        self._ends_with_connection = False  # the body has no stated length, so it ends when the server closes

    @property
    def is_open(self) -> bool:
        return not self._transport.is_closing()

    async def send(self, request: bytes) -> HttpResponse:
        self._reset()
        self._head_bytes = 0
        self._response = asyncio.get_running_loop().create_future()
        self._transport.write(request)
        try:
            return await self._response
        except asyncio.CancelledError:
            self._transport.abort()
            raise
        finally:
            self._response = None

    def close(self) -> None:
        self._transport.abort()

    # Transport callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports do not inherit from it

    def data_received(self, data: bytes) -> None:
        if self._response is None:  # no request is pending
            self._transport.abort()
            return
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self._fail(NoHttpResponse(f"the response is not valid HTTP: {error}"))
        if not self._status:
            self._head_bytes += len(data)
            if self._head_bytes > HEAD_BYTES_MAX:
                self._fail(NoHttpResponse(f"the response has more than {HEAD_BYTES_MAX} bytes of headers"))

    def connection_lost(self, error: Exception | None) -> None:
        if error is None and self._ends_with_connection:
            self._deliver()
        elif self._status:
            self._fail(NoHttpResponse("the server closed the connection in the middle of its response"))
        else:
            self._fail(_ClosedBeforeResponse("the server closed the connection" if error is None else str(error)))

    # Parser callbacks.

    def on_message_begin(self) -> None:
        # A second response to one request must not be delivered to the next request.
        if self._response is None or self._response.done():
            self._transport.abort()

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()
        self._ends_with_connection = not {"content-length", "transfer-encoding"} & self._headers.keys()

    def on_body(self, part: bytes) -> None:
        self._body += part
        if len(self._body) > self._body_bytes_max:
            self._deliver()
            self._transport.abort()

    def on_message_complete(self) -> None:
        if self._status < 200:  # an informational response; the final one follows
            self._reset()
            return
        self._deliver()
        if not self._parser.should_keep_alive():
            self._transport.close()

    def _reset(self) -> None:
        """Reset the state for a new response."""
        self._status, self._headers, self._body = 0, {}, bytearray()
        self._ends_with_connection = False

    def _deliver(self) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_result(HttpResponse(status=self._status, headers=self._headers, body=bytes(self._body)))

    def _fail(self, why: NoHttpResponse) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_exception(why)
        self._transport.abort()
