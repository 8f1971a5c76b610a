"""The time limit of a network check also covers the steps before its first request."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import pytest

from quorate.executor import checks
from quorate.executor.checks import Answer, ask
from tests.integration.checks.attempts import task

pytestmark = pytest.mark.timeout(60)

TIMED_OUT = "did not answer within 0.5 s"


class PatientContext(ssl.SSLContext):
    """Stands for a handshake that starts so late that the socket's own timeout would end after the deadline."""

    def wrap_socket(self, sock: socket.socket, *args: Any, **kwargs: Any) -> ssl.SSLSocket:
        sock.settimeout(None)
        return super().wrap_socket(sock, *args, **kwargs)


@pytest.fixture
def server() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


@pytest.mark.parametrize("protocol", ["https", "imap"])
def test_the_limit_ends_a_tls_handshake(server: socket.socket, protocol: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("no_proxy", "*")
    port, options = server.getsockname()[1], {"timeout_s": 0.5, "tls": PatientContext(ssl.PROTOCOL_TLS_CLIENT)}
    check = {
        "https": checks.http(f"https://127.0.0.1:{port}/{{idempotency_key}}", **options),
        "imap": checks.email("127.0.0.1", port=port, user="shop", password="secret", domain="shop.example", **options),
    }[protocol]

    answer, why = ask(check, task(7))

    assert answer is Answer.UNKNOWN
    assert why.endswith(TIMED_OUT)


def test_the_limit_ends_a_proxys_endless_response(server: socket.socket, monkeypatch: pytest.MonkeyPatch) -> None:
    address, is_done = f"127.0.0.1:{server.getsockname()[1]}", threading.Event()
    monkeypatch.setenv("https_proxy", f"http://{address}")
    monkeypatch.setenv("no_proxy", "")

    def trickle() -> None:
        with suppress(OSError), server.accept()[0] as connection:
            connection.sendall(b"HTTP/1.1 200 OK\r\nVia: ")
            while not is_done.wait(0.05):
                connection.sendall(b"x")

    server.settimeout(10)
    with ThreadPoolExecutor(1) as proxy:
        proxy.submit(trickle)
        try:
            answer, why = ask(checks.http(f"https://{address}/{{idempotency_key}}", timeout_s=0.5), task(7))
        finally:
            is_done.set()

    assert answer is Answer.UNKNOWN
    assert why.endswith(TIMED_OUT)
