"""The submit port takes what gRPC takes, and nobody notices when it cannot be reached."""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import psutil
import pytest
import uvloop
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.submit_frames import IDLE_S, Frame, FrameReader
from quorate.cluster.rpc.submit_links import AsyncSubmitLinks, SubmitLinks
from quorate.cluster.server.guard import Guard
from quorate.cluster.server.renewed_context import ReloadingTlsContext
from quorate.cluster.server.submit_server import SubmitServer
from quorate.cluster.values.configuration.api_roles import Caller, Role
from quorate.cluster.values.errors import Exhausted, Refused, SettingsError, Unavailable
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import TlsFiles, make_authority, make_node_certificate
from quorate.consensus.transport.authority import make_worker_certificate
from quorate.executor.running.remote_workers.access import Access

API = "127.0.0.1:7101"
TOKEN = "shop-0123456789abcdef"
REQUEST = pb.SubmitRequest(tasks=[pb.NewTask(key=7, handler="add")])
ANSWER = pb.SubmitResponse(tasks=[pb.Submitted(key=7)])
WITHIN_S = 10.0
REFUSED_S = 0.3  # a connection is made in a few milliseconds

NewLoop = Callable[[], asyncio.AbstractEventLoop] | None  # None for a blocking client


class Node:
    """Says of each request what the test wants."""

    def __init__(self) -> None:
        self.answer: Callable[[Any], pb.SubmitResponse] = lambda _call: ANSWER
        self.requests: list[pb.SubmitRequest] = []

    def submit(self, request: pb.SubmitRequest, call: Any) -> pb.SubmitResponse:
        self.requests.append(request)
        return self.answer(call)

    def wait(self, request, _call):
        return pb.WaitResponse(open_keys=request.keys[1:])


class Asking:
    """Of both kinds of clients what they have in common: `submit` is None where gRPC is to be asked."""

    def __init__(self, *, new_loop: NewLoop, access: Access | None = None) -> None:
        self._runner = asyncio.Runner(loop_factory=new_loop) if new_loop else None
        self._links = AsyncSubmitLinks(access) if new_loop else SubmitLinks(access)

    def submit(self, timeout_s: float = WITHIN_S) -> pb.SubmitResponse | None:
        return self._do(self._links.call, API, REQUEST, timeout_s)

    def wait(self, keys) -> pb.WaitResponse | None:
        if (answer := self._do(self._links.call, API, pb.WaitRequest(keys=keys), WITHIN_S)) is None:
            self._do(self._links.learn, API, pb.WaitResponse())
            self.rest()
        return answer

    def learn(self, port: pb.SubmitPort | None) -> None:
        self._do(self._links.learn, API, pb.SubmitResponse(submit_port=port))

    def connect(self, port: pb.SubmitPort, within_s: float = WITHIN_S) -> None:
        self.learn(port)
        self.learn(port)
        deadline = time.monotonic() + within_s
        while self.submit() is None:
            assert time.monotonic() < deadline, "no submit goes by the port"
            self.rest()

    def rest(self) -> None:
        """Connections are made meanwhile."""
        self._do(time.sleep if self._runner is None else asyncio.sleep, 0.01)

    def close(self) -> None:
        self._do(self._links.close)
        self.end_loop()

    def end_loop(self) -> None:
        if self._runner is not None:
            self._runner.close()

    def _do(self, function: Callable[..., Any], *arguments: Any) -> Any:
        async def run() -> Any:
            done = function(*arguments)
            return await done if asyncio.iscoroutine(done) else done

        return function(*arguments) if self._runner is None else self._runner.run(run())


@pytest.fixture
def node() -> Node:
    return Node()


@pytest.fixture(params=[None, asyncio.new_event_loop, uvloop.new_event_loop], ids=["threads", "asyncio", "uvloop"])
def new_loop(request: pytest.FixtureRequest) -> NewLoop:
    return request.param


@pytest.fixture
def asking(new_loop: NewLoop) -> Iterator[Asking]:
    made = Asking(new_loop=new_loop)
    yield made
    made.close()


@pytest.fixture
def server(node: Node) -> Iterator[SubmitServer]:
    made = SubmitServer(node.submit, node.wait, "127.0.0.1:0", 0, Guard())
    yield made
    made.stop()


def test_who_submits_again_does_it_by_the_port(asking: Asking, server: SubmitServer, node: Node) -> None:
    port = server.start()
    assert asking.submit() is None
    asking.learn(port)
    assert asking.submit() is None, "one submit is no reason for a connection"
    asking.connect(port)
    assert asking.submit() == ANSWER
    assert set(map(str, node.requests)) == {str(REQUEST)}


def test_repeated_waits_use_the_port(asking: Asking, server: SubmitServer) -> None:
    asking.connect(server.start())
    deadline = time.monotonic() + WITHIN_S
    while (answer := asking.wait([7, 8])) is None:
        assert time.monotonic() < deadline, "no wait uses the port"
    assert answer == pb.WaitResponse(open_keys=[8])
    assert asking.submit() == ANSWER


def test_a_node_of_0_7_gets_no_waits_on_its_port(asking: Asking, server: SubmitServer) -> None:
    port = server.start()
    port.serves_waits = False
    asking.connect(port)
    assert [asking.wait([7]) for _ in range(20)] == [None] * 20


def test_refusals_are_those_of_grpc(asking: Asking, server: SubmitServer, node: Node) -> None:
    asking.connect(server.start())

    def full(call: Any) -> pb.SubmitResponse:
        call.set_trailing_metadata((("retry-after-s", "1.500"),))
        call.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "lane cpu is full")

    node.answer = full
    with pytest.raises(Exhausted, match="lane cpu is full") as refused:
        asking.submit()
    assert refused.value.retry_after_s == 1.5
    node.answer = lambda call: call.abort(grpc.StatusCode.INVALID_ARGUMENT, "1001 tasks")
    with pytest.raises(Refused, match="1001 tasks"):
        asking.submit()
    node.answer = lambda _call: ANSWER
    assert asking.submit() == ANSWER, "the connection goes on"


def test_a_late_answer_is_not_taken_for_the_next_one(asking: Asking, server: SubmitServer, node: Node) -> None:
    asking.connect(server.start())
    may_answer = threading.Event()

    def late(_call: Any) -> pb.SubmitResponse:
        may_answer.wait(WITHIN_S)
        return pb.SubmitResponse(tasks=[pb.Submitted(key=1)])

    node.answer = late
    with pytest.raises(Unavailable, match="did not answer in time"):
        asking.submit(0.05)
    may_answer.set()
    assert asking.submit() is None


def test_a_node_that_stops_is_asked_by_grpc(asking: Asking, server: SubmitServer) -> None:
    asking.connect(server.start())
    server.stop()
    assert asking.submit() is None
    assert asking.submit() is None


def test_a_connection_that_rested_is_not_used(asking: Asking, server: SubmitServer, monkeypatch: Any) -> None:
    asking.connect(server.start())
    now = time.monotonic()
    monkeypatch.setattr(time, "monotonic", lambda: now + IDLE_S + 1)
    assert asking.submit() is None


@pytest.mark.parametrize(
    ("options", "place"),
    [
        ({}, ("127.0.0.1:0", 0)),
        ({"submit_port": 7102}, ("127.0.0.1:7102", 7102)),
        ({"bind": "0.0.0.0"}, ("0.0.0.0:0", 0)),
        ({"bind": "7101=0.0.0.0:17101"}, ("0.0.0.0:0", 0)),
        ({"bind": "7101=0.0.0.0:17101,7102=0.0.0.0:17102", "submit_port": 7102}, ("0.0.0.0:17102", 7102)),
        ({"submit_port": -1}, None),
    ],
)
def test_it_listens_where_the_api_does(options: dict[str, Any], place: object) -> None:
    assert NodeSettings(listen="127.0.0.1:7100", data_dir=Path(), api=API, **options).submits_at == place


def test_a_port_that_cannot_be_had_ends_the_start_only_if_it_was_asked_for(node: Node) -> None:
    assert SubmitServer(node.submit, node.wait, "192.0.2.1:0", 0, Guard()).start() is None
    with pytest.raises(SettingsError, match=r"--submit-port: 192.0.2.1:7102 .* -1 to disable it"):
        SubmitServer(node.submit, node.wait, "192.0.2.1:7102", 7102, Guard()).start()


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_a_connection_ends_with_its_event_loop(new_loop: NewLoop, server: SubmitServer) -> None:
    asking, port = Asking(new_loop=new_loop), server.start()
    asking.connect(port)
    asking.end_loop()
    assert port.port not in [one.raddr.port for one in psutil.Process().net_connections("tcp") if one.raddr]


def test_no_token_goes_to_another_program(new_loop: NewLoop) -> None:
    """As behind a tunnel, where the node's port is somebody else's."""
    heard: list[bytes] = []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WITHIN_S)

        def greet() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.settimeout(WITHIN_S)
                connection.sendall(Frame(0, 0, b"q" * 16).encode())
                heard.append(connection.recv(1000))

        other_program = threading.Thread(target=greet)
        other_program.start()
        asking = Asking(new_loop=new_loop, access=Access(token=TOKEN))
        port = pb.SubmitPort(port=listener.getsockname()[1], proof=b"p" * 16)
        asking.learn(port)
        asking.learn(port)
        while other_program.is_alive():
            assert asking.submit() is None
            asking.rest()
        asking.close()
    assert heard == [b""]


def test_tokens_and_certificates_are_asked_for_here_too(new_loop: NewLoop, node: Node, tmp_path: Path) -> None:
    make_authority(tmp_path)
    make_node_certificate(tmp_path, "127.0.0.1:7001")
    make_worker_certificate(tmp_path, "shop")
    of_node, of_shop = TlsFiles.of_node(tmp_path, "127.0.0.1:7001"), TlsFiles.of_worker(tmp_path, "shop")
    trusting = Access(ca=of_node.ca)
    guards = {
        "token": Guard(context=ReloadingTlsContext(of_node), callers=[Caller("shop", Role.SUBMIT, TOKEN)]),
        "certificate": Guard(context=ReloadingTlsContext(of_node, needs_client_certificate=True)),
    }
    shown = {
        "token": Access(ca=of_node.ca, token=TOKEN),
        "certificate": Access(ca=of_node.ca, certificate=of_shop.certificate, key=of_shop.key),
    }
    for what, guard in guards.items():
        server = SubmitServer(node.submit, node.wait, "127.0.0.1:0", 0, guard)
        port = server.start()
        known, unknown = (Asking(new_loop=new_loop, access=access) for access in (shown[what], trusting))
        try:
            known.connect(port)
            assert known.submit() == ANSWER
            with pytest.raises(AssertionError, match="no submit goes by the port"):
                unknown.connect(port, REFUSED_S)
        finally:
            known.close()
            unknown.close()
            server.stop()


@given(st.binary(max_size=300), st.integers(0, 16), st.integers(0, 2**32 - 1), st.integers(1, 50))
def test_a_frame_is_read_however_it_was_cut(message: bytes, code: int, after_ms: int, piece: int) -> None:
    frame, reader = Frame(code, after_ms, message), FrameReader()
    data = frame.encode()
    read = [reader.feed(data[start : start + piece]) for start in range(0, len(data), piece)]
    assert [one for one in read if one is not None] == [frame]
    assert reader.feed(data) == frame, "the next one"


def test_what_is_no_frame_is_refused() -> None:
    with pytest.raises(ValueError, match="limit is 100"):
        FrameReader(100).feed(b"GET / HTTP/1.1\r\n\r\n")
    with pytest.raises(ValueError, match="before the first was answered"):
        FrameReader().feed(2 * Frame(0, 0, b"one").encode())
