"""The HTTP server of `--probes`: a thread whose event loop serves an ASGI application.

With certificates it serves HTTPS. Few orchestrators handle certificates, so the same port also answers the health probes
over plain HTTP. If the application asks for tokens, peers on loopback, such as `kubectl port-forward`, may use plain HTTP
for everything. The first byte of a connection identifies the protocol.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import threading
from collections.abc import Callable

import uvicorn
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from quorate.cluster.server.listening import listen
from quorate.cluster.server.renewed_context import ReloadingTlsContext
from quorate.cluster.values.errors import SettingsError
from quorate.consensus import TlsFiles
from quorate.executor.internal_api import is_loopback

STOP_S = 5.0
FIRST_BYTE_S = 5.0
REQUEST_S = 10.0  # a new connection must send a request within this time
ACCEPT_RETRY_S = 1.0  # when there are no file descriptors left
TLS_BYTE = b"\x16"  # the first byte of a TLS handshake
PROBES = ("/livez", "/readyz")

_log = logging.getLogger(__name__)


class WebServer:
    """Serves `app` at `address` from `start` until `stop`, over TLS if certificate `files` are given.

    `on_shutdown` is called in the event loop at shutdown, to end open streams. With `files` and
    `needs_certificate`, a peer without a client certificate gets only the health probes.
    """

    def __init__(
        self,
        address: str,
        app: ASGIApp,
        files: TlsFiles | None,
        on_shutdown: Callable[[], None],
        *,
        needs_certificate: bool = False,
    ) -> None:
        self._address = address
        self._on_shutdown = on_shutdown
        self._certificate = (
            None if files is None else ReloadingTlsContext(files, needs_client_certificate=needs_certificate)
        )
        config = uvicorn.Config(
            app if files is None else _PlainProbes(app, needs_certificate=needs_certificate),
            loop="asyncio",
            http=_Connection,
            ws="none",
            lifespan="off",
            log_config=None,
            log_level="warning",
            access_log=False,
            proxy_headers=False,
            server_header=False,
            timeout_graceful_shutdown=1,
        )
        self._server = uvicorn.Server(config)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread = threading.Thread(target=self._run, name="web", daemon=True)

    def start(self) -> None:
        """Start serving. Raises `SettingsError` if the address cannot be bound."""
        try:
            self._listener = listen(self._address)
        except OSError as error:
            raise SettingsError(f"--probes {self._address} cannot be bound: {error.strerror}") from None
        self._thread.start()

    def stop(self) -> None:
        """Stop serving and wait for the thread. Idempotent."""
        if self._thread.is_alive():
            if self._loop is not None:
                self._loop.call_soon_threadsafe(self._on_shutdown)
            self._server.should_exit = True
            self._thread.join(STOP_S)

    def _run(self) -> None:
        # A handler module may have made uvloop the default for the process, but this server is tested on asyncio's loop.
        with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        self._loop = asyncio.get_running_loop()
        if self._certificate is None:
            await self._server.serve(sockets=[self._listener])
            return
        accepting = asyncio.create_task(self._accept(self._certificate))
        try:
            await self._server.serve(sockets=[])
        finally:
            accepting.cancel()
            self._listener.close()

    async def _accept(self, certificate: ReloadingTlsContext) -> None:
        loop, handshakes = asyncio.get_running_loop(), set[asyncio.Task[None]]()
        self._listener.setblocking(False)
        while True:
            try:
                connection, _ = await loop.sock_accept(self._listener)
            except OSError as error:
                _log.warning("web_cannot_accept why=%s", error.strerror)
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            handshake = asyncio.create_task(self._serve_connection(connection, certificate))
            handshakes.add(handshake)
            handshake.add_done_callback(handshakes.discard)

    async def _serve_connection(self, connection: socket.socket, certificate: ReloadingTlsContext) -> None:
        loop = asyncio.get_running_loop()

        def protocol() -> asyncio.Protocol:
            return _Connection(self._server.config, self._server.server_state, {})

        try:
            async with asyncio.timeout(FIRST_BYTE_S):
                is_tls = await _first_byte(connection) == TLS_BYTE
            await loop.connect_accepted_socket(protocol, connection, ssl=certificate.context() if is_tls else None)
        except (OSError, TimeoutError):  # the client disconnected, sent nothing, or rejected the certificate
            connection.close()


class _Connection(HttpToolsProtocol):
    """A connection that is closed if it sends no request. Uvicorn would keep it open forever."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self.loop.call_later(REQUEST_S, self._close_if_idle)

    def _close_if_idle(self) -> None:
        if self.cycle is None:  # Uvicorn creates a request-response cycle when a request arrives
            self.transport.close()


async def _first_byte(connection: socket.socket) -> bytes:
    """Wait for the first byte and return it without consuming it."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(connection, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(connection)
    return connection.recv(1, socket.MSG_PEEK)


class _PlainProbes:
    """Middleware that refuses plain HTTP except for the probes, and on loopback unless it `needs_certificate`."""

    def __init__(self, app: ASGIApp, *, needs_certificate: bool = False) -> None:
        self._app = app
        self._needs_certificate = needs_certificate

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        app = self._app
        if scope["type"] == "http" and scope["scheme"] == "http" and scope["path"] not in PROBES:
            if self._needs_certificate:
                app = PlainTextResponse("use https with a client certificate, or give the node --api-tokens\n", 403)
            elif not _is_local(scope):
                why = f"use https: plain HTTP is served only on loopback, and for {' and '.join(PROBES)}\n"
                app = PlainTextResponse(why, 403)
        await app(scope, receive, send)


def _is_local(scope: Scope) -> bool:
    """Return whether the connection's peer is on loopback. Proxy headers have no influence on this."""
    host, port = scope.get("client") or ("", 0)
    return is_loopback(f"{host}:{port}")
