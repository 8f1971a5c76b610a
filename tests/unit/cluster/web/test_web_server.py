"""The port of --probes: what orchestrators ask a node, encrypted or not."""

from __future__ import annotations

import asyncio
import http.client
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import grpc
import httpx
import pytest
import uvloop

from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.web.app import WebApp
from quorate.cluster.web.page_access import PageAccess
from quorate.cluster.web.web_server import WebServer, _PlainProbes
from quorate.consensus import TlsFiles
from quorate.consensus.transport.authority import make_authority, make_node_certificate

SETTINGS = NodeSettings(listen="127.0.0.1:1", data_dir=Path("unused"))


class StartingNode:
    why, has_started = "it is starting", False

    def why_not_ready(self) -> str:
        return self.why


@contextmanager
def serving(node: Any, files: TlsFiles | None = None) -> Iterator[int]:
    (port,) = free_ports(1)
    app = WebApp(SETTINGS, node, PageAccess((), is_local=True))
    server = WebServer(f"127.0.0.1:{port}", app.app, files, app.close)
    server.start()
    try:
        yield port
    finally:
        server.stop()


def ask(port: int, path: str, context: ssl.SSLContext | None = None) -> tuple[int, str]:
    if context is None:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    else:
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=5, context=context)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode().strip()
    finally:
        connection.close()


def test_a_node_that_starts_is_alive_and_not_ready() -> None:
    node = StartingNode()
    with serving(node) as port:
        assert ask(port, "/livez") == (200, "ok")
        for path in ("/readyz", "/metrics", "/live?parts=lanes", "/list/limits"):
            assert ask(port, path) == (503, "it is starting")
        node.why = ""
        assert ask(port, "/readyz?verbose") == (200, "ok")
        assert ask(port, "/unknown")[0] == 404


@pytest.mark.filterwarnings("ignore:.*(EventLoopPolicy|event_loop_policy).*:DeprecationWarning")  # since Python 3.14
def test_the_server_keeps_asyncios_loop_when_uvloop_is_installed_and_the_default() -> None:
    class LoopReporter:
        def why_not_ready(self) -> str:
            return type(asyncio.get_running_loop()).__module__

    asyncio.set_event_loop_policy(uvloop.EventLoopPolicy())
    try:
        with serving(LoopReporter()) as port:
            assert ask(port, "/readyz") == (503, "asyncio.unix_events")
    finally:
        asyncio.set_event_loop_policy(None)


async def _nothing(*_: object) -> None:
    """Answers nobody."""


def test_a_taken_port_is_said_by_its_option() -> None:
    with serving(StartingNode()) as port, pytest.raises(SettingsError, match=f"--probes 127.0.0.1:{port}"):
        WebServer(f"127.0.0.1:{port}", _nothing, None, lambda: None).start()


def test_beside_https_plain_http_is_answered_on_loopback(tmp_path: Path) -> None:
    make_authority(tmp_path)
    make_node_certificate(tmp_path, "127.0.0.1:1")
    trusting = ssl.create_default_context(cafile=tmp_path / "ca.crt")
    with serving(StartingNode(), TlsFiles.of_node(tmp_path, "127.0.0.1:1")) as port:
        assert ask(port, "/livez") == ask(port, "/livez", trusting) == (200, "ok")
        assert ask(port, "/readyz") == ask(port, "/readyz", trusting) == (503, "it is starting")
        assert ask(port, "/", trusting)[0] == 200
        assert ask(port, "/")[0] == 200
        with pytest.raises(ssl.SSLError):
            ask(port, "/livez", ssl.create_default_context())
        # a renewed certificate is taken up
        make_authority(tmp_path, overwrite=True)
        make_node_certificate(tmp_path, "127.0.0.1:1", overwrite=True)
        assert ask(port, "/livez", ssl.create_default_context(cafile=tmp_path / "ca.crt")) == (200, "ok")


@pytest.mark.parametrize(
    ("peer", "status"), [("::1", 200), ("::ffff:127.0.0.1", 200), ("10.0.0.1", 403), ("::ffff:10.0.0.1", 403)]
)
def test_beside_https_other_machines_get_plain_http_for_probes_alone(peer: str, status: int) -> None:
    node: Any = StartingNode()
    app = _PlainProbes(WebApp(SETTINGS, node, PageAccess((), is_local=True)).app)

    async def statuses() -> list[int]:
        transport, headers = httpx.ASGITransport(app, client=(peer, 1)), {"x-forwarded-for": "127.0.0.1"}
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost", headers=headers) as client:
            return [(await client.get(path)).status_code for path in ("/livez", "/")]

    assert asyncio.run(statuses()) == [200, status]


def test_the_health_service_of_grpc_answers() -> None:
    (port,) = free_ports(1)
    is_ready = [False]
    server = ApiServer(object(), f"127.0.0.1:{port}", is_ready=lambda: is_ready[0])  # type: ignore[arg-type]
    server.start()
    try:
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            check = channel.unary_unary("/grpc.health.v1.Health/Check")
            assert check(b"", timeout=5) == b"\x08\x02"
            is_ready[0] = True
            assert check(b"", timeout=5) == b"\x08\x01"
            assert check(b"\n\x12quorate.v1.Quorate", timeout=5) == b"\x08\x01"
            with pytest.raises(grpc.RpcError) as refused:
                check(b"\n\x05other", timeout=5)
            assert refused.value.code() is grpc.StatusCode.NOT_FOUND
    finally:
        server.stop(0)
