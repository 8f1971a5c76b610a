"""Every port that is bound to `[::]` accepts IPv4, and IPv6 where the kernel has it."""

from __future__ import annotations

import socket
from contextlib import ExitStack, closing

import pytest

from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.server.listening import listen
from quorate.cluster.web.web_server import WebServer
from quorate.consensus.transport.listener import Listener
from quorate.executor.internal_api import is_loopback


def loopback_hosts() -> list[str]:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return ["127.0.0.1"]
    return ["127.0.0.1", "::1"]


async def _nothing(scope: object, receive: object, send: object) -> None:
    """Send no response."""


def test_the_ipv6_wildcard_accepts_both_families_on_every_port() -> None:
    ports = free_ports(4)
    raft, api, submits, web = (f"[::]:{port}" for port in ports)
    with ExitStack() as stack:
        stack.enter_context(closing(Listener(raft).sock))
        for server in (ApiServer(object(), api, submits_at=(submits, 0)), WebServer(web, _nothing, None, lambda: None)):  # type: ignore[arg-type]
            server.start()
            stack.callback(server.stop)
        for host in loopback_hosts():
            for port in ports:
                socket.create_connection((host, port), 30).close()


def test_without_ipv6_the_wildcard_falls_back_to_ipv4(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "has_ipv6", False)
    (port,) = free_ports(1)
    with Listener(f"[::]:{port}").sock as raft:
        assert raft.family == socket.AF_INET


def test_an_ipv4_mapped_address_is_loopback_if_its_ipv4_address_is() -> None:
    assert is_loopback("[::ffff:127.0.0.1]:1")
    assert not is_loopback("[::ffff:10.0.0.1]:1")


def test_accepted_connections_send_small_writes_immediately():
    with (
        listen("127.0.0.1:0") as listener,
        socket.create_connection(listener.getsockname()),
        listener.accept()[0] as one,
    ):
        assert one.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
