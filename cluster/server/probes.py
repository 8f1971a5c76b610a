"""Serves `/livez` and `/readyz` over HTTP for a program that is not a node, and so has no web server."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from quorate.cluster.server.listening import listen
from quorate.cluster.values.errors import SettingsError

REQUEST_S = 5.0  # a connection that sends nothing for this long is closed


@contextmanager
def serving_probes(address: str, why_not_ready: Callable[[], str]) -> Iterator[None]:
    """Answer the probes at `host:port`, or nowhere if `address` is empty. Raises `SettingsError` if it is unusable."""
    if not address:
        yield
        return

    class Probe(BaseHTTPRequestHandler):
        timeout = REQUEST_S

        def do_GET(self) -> None:
            status, text = _response(self.path, why_not_ready)
            self.send_response(status)
            self.send_header("Content-Type", "text/plain; charset=utf-8")
            self.end_headers()
            self.wfile.write(f"{text}\n".encode())

        def log_message(self, format: str, *args: object) -> None:
            pass

    try:
        listener = listen(address)
    except (ValueError, OverflowError):
        raise SettingsError(f"--probes has {address!r}: expected host:port") from None
    except OSError as error:
        raise SettingsError(f"--probes {address} cannot be bound: {error.strerror}") from None
    with ThreadingHTTPServer(("", 0), Probe, bind_and_activate=False) as server:
        server.socket.close()
        server.socket = listener
        threading.Thread(target=server.serve_forever, name="probes", daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def _response(path: str, why_not_ready: Callable[[], str]) -> tuple[HTTPStatus, str]:
    if path not in ("/livez", "/readyz"):
        return HTTPStatus.NOT_FOUND, "only /livez and /readyz are served"
    if path == "/readyz" and (why := why_not_ready()):
        return HTTPStatus.SERVICE_UNAVAILABLE, why
    return HTTPStatus.OK, "ok"
