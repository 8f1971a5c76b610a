"""Requests to one place over HTTP/1.1, from an event loop: a connection for each that runs at the same time, kept for the next (shell).

httptools reads the answers. A request whose caller is cancelled takes its connection with it, as what still comes there answers
no other request.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Mapping
from dataclasses import dataclass

import httptools


class NoHttpAnswer(Exception):
    """The text says what came instead."""


class _HungUp(NoHttpAnswer):
    """Before a word of an answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpAnswer:
    """`headers` by name in small letters; the last of one name counts. `body`: cut off somewhere beyond the bound if it is longer."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class Connections:
    """To `host` and `port`, all from one event loop. `tls` None: in the clear."""

    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None, *, body_bytes_max: int) -> None:
        self._host, self._port, self._tls = host, port, tls
        self._body_bytes_max = body_bytes_max
        # As many as ever asked at once, until the other side closes them.
        self._resting: list[_Connection] = []

    async def ask(self, request: bytes) -> HttpAnswer:
        """Sends the whole request, which must bear being sent twice. Raises OSError if it cannot connect, and NoHttpAnswer."""
        while self._resting:
            connection = self._resting.pop()
            if connection.is_open:
                # The server may have closed it a moment ago, which shows only now.
                with contextlib.suppress(_HungUp):
                    return await self._ask(connection, request)
                break
        _, connection = await asyncio.get_running_loop().create_connection(
            lambda: _Connection(self._body_bytes_max), self._host, self._port, ssl=self._tls
        )
        return await self._ask(connection, request)

    async def _ask(self, connection: _Connection, request: bytes) -> HttpAnswer:
        answer = await connection.ask(request)
        if connection.is_open:
            self._resting.append(connection)
        return answer

    def close(self) -> None:
        """Those that rest."""
        while self._resting:
            self._resting.pop().close()


class _Connection(asyncio.Protocol):
    """Carries one request at a time."""

    _transport: asyncio.Transport

    def __init__(self, body_bytes_max: int) -> None:
        self._body_bytes_max = body_bytes_max
        self._parser = httptools.HttpResponseParser(self)
        self._waiting: asyncio.Future[HttpAnswer] | None = None
        self._status = 0
        self._headers: dict[str, str] = {}
        self._body = bytearray()
        self._ends_with_connection = False

    @property
    def is_open(self) -> bool:
        return not self._transport.is_closing()

    async def ask(self, request: bytes) -> HttpAnswer:
        self._begin()
        self._waiting = asyncio.get_running_loop().create_future()
        self._transport.write(request)
        try:
            return await self._waiting
        except asyncio.CancelledError:
            self._transport.abort()
            raise
        finally:
            self._waiting = None

    def close(self) -> None:
        self._transport.abort()

    # What the transport says.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        if self._waiting is None:  # nothing was asked
            self._transport.abort()
            return
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self._fail(NoHttpAnswer(f"the response is not valid HTTP: {error}"))

    def connection_lost(self, error: Exception | None) -> None:
        if error is None and self._ends_with_connection:
            self._answer()
        elif self._status:
            self._fail(NoHttpAnswer("the server closed the connection in the middle of its response"))
        else:
            self._fail(_HungUp("the server closed the connection" if error is None else str(error)))

    # What the parser says.

    def on_message_begin(self) -> None:
        # One request, two answers: who would get the second?
        if self._waiting is None or self._waiting.done():
            self._transport.abort()

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()
        self._ends_with_connection = not {"content-length", "transfer-encoding"} & self._headers.keys()

    def on_body(self, part: bytes) -> None:
        self._body += part
        if len(self._body) > self._body_bytes_max:
            self._answer()
            self._transport.abort()

    def on_message_complete(self) -> None:
        if self._status < 200:  # an answer will come, it says
            self._begin()
            return
        self._answer()
        if not self._parser.should_keep_alive():
            self._transport.close()

    def _begin(self) -> None:
        """Nothing of an answer has come."""
        self._status, self._headers, self._body = 0, {}, bytearray()
        self._ends_with_connection = False

    def _answer(self) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_result(HttpAnswer(status=self._status, headers=self._headers, body=bytes(self._body)))

    def _fail(self, why: NoHttpAnswer) -> None:
        if self._waiting is not None and not self._waiting.done():
            self._waiting.set_exception(why)
        self._transport.abort()
