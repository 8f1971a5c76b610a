"""Calls over `SocketChannel` have the outcomes that they have with grpcio, on a real gRPC server and through nginx."""

from __future__ import annotations

import shutil
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import grpc
import pytest

from quorate import Exhausted, Refused, Unavailable
from quorate.cluster.chaos.injection.proxy import Proxy
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.rpc.caller_errors import TimedOut
from quorate.cluster.rpc.channel import Channels
from quorate.cluster.rpc.socket_channel import SocketChannel
from quorate.cluster.rpc.wire import RETRY_AFTER
from quorate.cluster.values.errors import NobodyThere
from quorate.consensus import make_authority, make_node_certificate
from quorate.consensus.transport.authority import make_worker_certificate
from quorate.executor.internal_api import MESSAGE_BYTES_MAX, SERVER_OPTIONS, Access
from quorate.node_probes import Fallback
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

TOKEN = "shop-0123456789abcdef"
NGINX = """
daemon off; master_process off; pid pid; error_log log; events {{}}
http {{
    access_log off; client_max_body_size 0; keepalive_requests 2;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {{
        listen {address} http2;
        location /test/ {{ grpc_pass {target}; }}
        location /forbidden/ {{ return 403; }}
        location /down/ {{ return 502; }}
        location / {{ return 404; }}
    }}
}}
"""


class Server:
    """A gRPC server with a node's options. Its methods are `/test/echo` and so on."""

    def __init__(self, stack, address="", credentials=None):
        self.address = address or free_addresses(1)[0]
        self.holding, self.released = threading.Semaphore(0), threading.Event()
        self.server = grpc.server(stack.enter_context(ThreadPoolExecutor(8)), options=SERVER_OPTIONS)
        names = ("echo", "peer", "token", "refuse", "exhaust", "hold")
        methods = {name: grpc.unary_unary_rpc_method_handler(getattr(self, name)) for name in names}
        self.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", methods)])
        if credentials is None:
            self.server.add_insecure_port(self.address)
        else:
            self.server.add_secure_port(self.address, credentials)
        self.server.start()
        stack.callback(self.stop)

    def stop(self):
        self.released.set()
        self.server.stop(0).wait()

    def echo(self, request, _context):
        return request

    def peer(self, _request, context):
        return context.peer().encode()

    def token(self, _request, context):
        return dict(context.invocation_metadata())["authorization"].encode()

    def refuse(self, request, context):
        context.abort(grpc.StatusCode.INVALID_ARGUMENT, request.decode())

    def exhaust(self, _request, context):
        context.set_trailing_metadata([(RETRY_AFTER, "1.5")])
        context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, "the backlog is full")

    def hold(self, request, _context):
        self.holding.release()
        self.released.wait()
        return request


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture(params=[SocketChannel, None], ids=["sockets", "grpcio"])
def connect(request, stack):
    """Return a function that returns the function that calls a method at an address."""

    def connect(address, access=None):
        channels = stack.enter_context(closing(Channels(access, request.param)))

        def call(method, message=b"", timeout_s=WITHIN_S, fallback=None):
            return channels.call(address, method if "/" in method else f"/test/{method}", message, timeout_s, fallback)

        return call

    return connect


def test_messages_up_to_the_limit_arrive_on_one_connection(stack, connect):
    call = connect(Server(stack).address)
    peer = call("peer")
    for size in (0, 1, 65_536, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX):
        message = (bytes(range(251)) * (size // 251 + 1))[:size]
        assert call("echo", message) == message
    assert call("peer") == peer
    with pytest.raises(Refused, match="larger than max"):
        call("echo", bytes(MESSAGE_BYTES_MAX + 1))
    assert call("echo", b"next") == b"next"


def test_an_error_keeps_its_code_details_and_trailers(stack, connect):
    call = connect(Server(stack).address)
    with pytest.raises(Refused, match=r"^100 % größer\n$"):
        call("refuse", "100 % größer\n".encode())
    with pytest.raises(Exhausted, match="the backlog is full") as raised:
        call("exhaust")
    assert raised.value.retry_after_s == 1.5
    with pytest.raises(Refused, match="does not support this call"):
        call("unknown", bytes(8 << 20))
    assert call("echo", b"next") == b"next"


def test_a_call_ends_at_its_deadline_and_its_late_response_is_discarded(stack, connect):
    server = Server(stack)
    call = connect(server.address)
    for timeout_s in (0.0, 0.2):
        with pytest.raises(TimedOut):
            call("hold", b"late", timeout_s)
    server.released.set()
    assert call("echo", b"next") == b"next"


def test_pending_calls_do_not_delay_others_and_are_answered_during_a_graceful_shutdown(stack, connect):
    server = Server(stack)
    call = connect(server.address)
    with ThreadPoolExecutor(3) as threads:
        pending = [threads.submit(call, "hold", bytes([number])) for number in range(3)]
        assert all(server.holding.acquire(timeout=WITHIN_S) for _ in pending)
        assert call("echo", b"other") == b"other"
        server.server.stop(WITHIN_S)
        server.released.set()
        assert [each.result() for each in pending] == [b"\0", b"\1", b"\2"]


def test_an_idle_client_does_not_delay_a_graceful_shutdown(stack, connect):
    server = Server(stack)
    connect(server.address)("echo")
    assert server.server.stop(600).wait(15)  # by itself, gRPC gives up on a silent client after 20 s


def test_the_first_call_after_a_restart_succeeds(stack):
    server = Server(stack)
    channels = stack.enter_context(closing(Channels(None, SocketChannel)))
    for _ in range(3):
        assert channels.call(server.address, "/test/echo", b"hello", WITHIN_S) == b"hello"
        server.stop()
        server = Server(stack, server.address)


def test_a_stopped_server_is_reported_as_absent(stack, connect):
    server = Server(stack)
    server.stop()
    with pytest.raises(NobodyThere, match="does not accept connections"):
        connect(server.address)("echo")


def test_a_server_that_never_greets_is_reported_as_silent(connect):
    with socket.create_server(("127.0.0.1", 0)) as mute, pytest.raises(NobodyThere, match="is silent"):
        connect(f"127.0.0.1:{mute.getsockname()[1]}")("echo")


def test_a_long_call_leaves_a_server_that_falls_silent(stack, connect):
    server, other, [address] = Server(stack), Server(stack), free_addresses(1)
    proxy = stack.enter_context(Proxy({address: server.address}, source=lambda _: "caller"))
    with ThreadPoolExecutor(1) as thread:
        pending = thread.submit(connect(address), "hold", b"", 600, Fallback((address, other.address), WITHIN_S))
        assert server.holding.acquire(timeout=WITHIN_S)
        proxy.cut(["caller"], [address])
        with pytest.raises(Unavailable, match="is silent"):
            pending.result()


def secured(stack, folder, address=""):
    """Start a server that is named `n1` and requires client certificates. Return it and a client's credentials."""
    make_authority(folder, overwrite=True)
    ca = folder / "ca.crt"
    node = make_node_certificate(folder, "n1:7000", overwrite=True)
    own = make_worker_certificate(folder, "shop", overwrite=True)
    server = Server(stack, address, Access(ca=ca, certificate=node.certificate, key=node.key).server())
    return server, {"ca": ca, "certificate": own.certificate, "key": own.key, "server_name": "n1"}


def test_tls_carries_the_token_and_uses_renewed_files(stack, connect, tmp_path):
    server, credentials = secured(stack, tmp_path)
    call = connect(server.address, Access(token=TOKEN, **credentials))
    assert call("token") == f"Bearer {TOKEN}".encode()
    assert call("echo", bytes(8 << 20)) == bytes(8 << 20)
    server.stop()
    secured(stack, tmp_path, server.address)

    def is_answered():
        try:
            return call("echo", b"renewed")
        except Unavailable:
            return False

    until(is_answered, "the client has loaded the new files")


@pytest.mark.parametrize(
    ("omitted", "cause"),
    [
        (["server_name"], "certificate is not valid for '127.0.0.1'"),
        (["certificate", "key"], "requires a client certificate"),
        (["ca", "certificate", "key"], "requires TLS"),
    ],
)
def test_a_tls_problem_is_named(stack, connect, tmp_path, omitted, cause):
    server, credentials = secured(stack, tmp_path)
    with pytest.raises(NobodyThere, match=cause):
        connect(server.address, Access(**credentials | dict.fromkeys(omitted)))("echo")


def test_calls_pass_a_proxy_that_ends_each_connection_after_two(stack, connect, tmp_path):
    if shutil.which("nginx") is None:
        pytest.skip("nginx is not installed")
    [address] = free_addresses(1)
    (tmp_path / "conf").write_text(NGINX.format(address=address, target=Server(stack).address))
    stack.callback(stack.enter_context(subprocess.Popen(["nginx", "-p", tmp_path, "-c", "conf", "-e", "log"])).kill)
    until((tmp_path / "pid").exists, "nginx listens")
    call = connect(address)
    for size in (0, 1, 2, 3 << 20, 4):
        assert call("echo", bytes(size)) == bytes(size)
    with pytest.raises(Exhausted):
        call("exhaust")
    for path, error in (("/forbidden/x", Refused), ("/missing/x", Refused), ("/down/x", Unavailable)):
        with pytest.raises(error):
            call(path)
