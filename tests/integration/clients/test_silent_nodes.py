"""Clients and workers whose node stops answering without closing its connections, as a dead machine does.

Each client's timeout is shorter than the wait for a silent node would be, so a call fails unless it moves on.
"""

import asyncio
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from quorate import AsyncClient, Client, Unavailable
from quorate.cluster.chaos.injection.proxy import Proxy
from quorate.cluster.cli.main import app
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.server.api_server import THREADS, ApiServer
from quorate.cluster.server.guard import Guard
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.cluster.values.views import DelayedPage
from quorate.cluster.worker.node_list import NodeList
from quorate.consensus import make_authority, make_node_certificate
from quorate.executor.rpc import Access
from tests.unit.cluster.members.test_diagnosis import WELL
from tests.waiting import WITHIN_S

pytestmark = pytest.mark.slow

NO_TASKS = DelayedPage(tasks=(), count=0, looked=0, total=0)
BELOW_CONNECT_TIMEOUT_S, BELOW_SCAN_TIMEOUT_S = 3.5, 14.0


class Machine:
    """An API server behind a proxy that can fall silent. Its answers say which machine gave them."""

    def __init__(self, stack, target=None):
        self.address, bound = free_addresses(2)
        self.may_answer, self.scans, self.report_s = threading.Event(), 0, 0.0
        self.inspecting = threading.Barrier(1)
        self.may_answer.set()
        if target is None:
            server = ApiServer(self, bound)
            server.start()
            stack.callback(server.stop, 0)
        stack.callback(self.may_answer.set)
        self._proxy = stack.enter_context(Proxy({self.address: target or bound}, source=lambda _: "caller"))

    def die(self):
        self._proxy.cut(["caller"], [self.address])

    def status(self, keys, **_):
        return [TaskStatus(key=key, state=TaskState.RUNNING, node=self.address) for key in keys]

    def output(self, key):
        time.sleep(self.report_s)

    def machine(self, **_):
        self.inspecting.wait(BELOW_SCAN_TIMEOUT_S)
        return replace(WELL, node=self.address)

    def delayed(self, **_):
        self.scans += 1
        self.may_answer.wait(WITHIN_S)
        return NO_TASKS


@pytest.fixture
def machines():
    with ExitStack() as stack:
        yield [Machine(stack) for _ in range(3)]


def addresses(machines):
    return ",".join(machine.address for machine in machines)


class Awaited:
    """Makes the calls of an `AsyncClient` look like those of a `Client`."""

    def __init__(self, client, runner):
        self._client, self._runner = client, runner

    def __getattr__(self, name):
        found = getattr(self._client, name)
        return (lambda *args: self._runner.run(found(*args))) if callable(found) else found


@pytest.fixture(params=["threads", "asyncio"])
def connect(request):
    @contextmanager
    def open_client(where, **options):
        with asyncio.Runner() as runner:
            is_blocking = request.param == "threads"
            client = Client(where, **options) if is_blocking else Awaited(AsyncClient(where, **options), runner)
            try:
                yield client
            finally:
                client.close()

    return open_client


def test_a_new_client_skips_silent_nodes_and_says_which(machines, connect):
    machines[0].die(), machines[1].die()
    with connect(addresses(machines), timeout_s=BELOW_CONNECT_TIMEOUT_S) as client:
        assert client.status(1).node == machines[2].address
        assert client.output(1) is None  # asks every node
        assert list(client.failures) == [machines[0].address, machines[1].address]
        assert all("is silent" in cause for cause in client.failures.values())


def test_a_call_to_every_node_waits_for_a_busy_node(machines, connect):
    machines[1].report_s = 2.1
    with connect(addresses(machines)) as client:
        client.output(1)
        assert client.failures == {}


def test_the_nodes_inspect_their_machines_concurrently(machines, connect):
    all_were_asked = threading.Barrier(2)
    machines[1].die()
    for machine in machines:
        machine.inspecting = all_were_asked
    with connect(addresses(machines)) as client:
        assert [view.node for view in client.machines()] == [machines[0].address, machines[2].address]
        assert list(client.failures) == [machines[1].address]


def test_a_long_request_moves_on_when_its_node_dies(machines, connect):
    with connect(addresses(machines), timeout_s=BELOW_SCAN_TIMEOUT_S) as client:
        first = next(machine for machine in machines if machine.address == client.status(1).node)
        first.die()
        assert client.delayed().count == 0
        assert first.scans == 0


def test_a_long_request_stays_with_a_node_whose_threads_are_all_busy(machines):
    with Client(addresses(machines)) as client:
        busy = next(machine for machine in machines if machine.address == client.status(1).node)
        busy.may_answer.clear()
        calls = [threading.Thread(target=client.delayed) for _ in range(THREADS)]
        for call in calls:
            call.start()
        calls[0].join(6.0)  # longer than a silent node is given
        busy.may_answer.set()
        for call in calls:
            call.join()
    assert busy.scans == sum(machine.scans for machine in machines) == THREADS


PROGRAM = """
import os, sys
from quorate import Client
client = Client(sys.argv[1], timeout_s={timeout_s})
client.status(1)
if (child := os.fork()) == 0:
    client.status(1)
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
client.delayed()
"""


def test_a_process_can_fork_while_a_silent_node_is_being_probed(machines):
    machines[0].die()
    program = PROGRAM.format(timeout_s=BELOW_SCAN_TIMEOUT_S)
    command = [sys.executable, "-c", program, addresses(machines)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=WITHIN_S)
    assert done.returncode == 0, done.stderr
    assert "skipping fork() handlers" not in done.stderr  # without them, about one child in 100 crashes


def test_a_client_under_gevent_skips_a_silent_node(machines):
    machines[0].die()
    program = (
        "from gevent import monkey; monkey.patch_all(); import sys; from quorate import Client\n"
        "client = Client(sys.argv[1]); client.status(1); client.delayed(); assert client.failures; client.close()"
    )
    subprocess.run([sys.executable, "-c", program, addresses(machines)], check=True, timeout=WITHIN_S)


@pytest.fixture(scope="module")
def tls_node(tmp_path_factory):
    """A node whose certificate names only `n1`. Yields its address and the folder of its certificates."""
    folder = tmp_path_factory.mktemp("certs")
    make_authority(folder), make_node_certificate(folder, "n1:7000"), make_authority(folder / "other")
    (address,) = free_addresses(1)
    settings = NodeSettings(listen="n1:7000", api=address, data_dir=folder, tls_dir=folder)
    server = ApiServer(None, address, guard=Guard.of(settings))
    server.start()
    yield address, folder
    server.stop(0)


@pytest.mark.parametrize(
    ("ca", "cause"),
    [
        ("ca.crt", "certificate is not valid for '127.0.0.1'"),
        ("other/ca.crt", "certificate could not be verified"),
        ("", "requires TLS"),
    ],
)
def test_a_tls_problem_is_named(tls_node, connect, monkeypatch, ca, cause):
    address, folder = tls_node
    with connect(address, ca=ca and folder / ca) as client:
        assert client.nodes() == []
        assert cause in client.failures[address]
    monkeypatch.setenv("QUORATE_CA", ca and str(folder / ca))
    for command in ("status", "nodes", "doctor"):
        assert cause in CliRunner().invoke(app, [command, "--api", address]).output


def test_the_error_of_a_call_names_the_tls_problem(tls_node):
    with Client(tls_node[0]) as client, pytest.raises(Unavailable, match="requires TLS"):
        client.status(1)


def test_a_worker_skips_silent_nodes(machines):
    machines[0].die(), machines[1].die()
    nodes = NodeList(addresses(machines), Access(), insecure=False)
    nodes.open_channel().close()
    assert nodes.current == machines[2].address
