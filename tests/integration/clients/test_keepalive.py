"""gRPC connections through a real TCP proxy that is slow, or that silently drops them as a NAT does."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import uvloop

from quorate import AsyncClient, Client
from quorate.cluster.chaos.injection.proxy import Proxy, Rule
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.rpc import connections
from quorate.cluster.server import api_server
from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.executor.running.remote_workers.grpc_options import PING_EVERY_MS
from tests.integration.remote_workers.session_worker import session_worker
from tests.waiting import until

pytestmark = [pytest.mark.timeout(90), pytest.mark.slow]

FASTER = 20
INTERVALS = ("grpc.keepalive_time_ms", "grpc.http2.min_ping_interval_without_data_ms")
TIMEOUTS = ("grpc.keepalive_timeout_ms", "grpc.http2.ping_timeout_ms")
IDLE_S = 6 * PING_EVERY_MS / 1000 / FASTER  # a server that does not permit pings disconnects at the third or fourth
FORKING_PROGRAM = """
import os, sys, time
from quorate import Client
from quorate.cluster.rpc import connections

connections.CLIENT_OPTIONS = {options}
client = Client(sys.argv[1])
client.status(1)
if (child := os.fork()) == 0:
    time.sleep({idle_s})
    client.status(1)
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
client.status(1)
"""


class Nat:
    """A proxy in front of `target` that tells its connections apart."""

    def __init__(self, target: str) -> None:
        (self.address,) = free_addresses(1)
        self.connections: list[str] = []
        self.proxy = Proxy({self.address: target}, source=self._name)

    def _name(self, _first_bytes: bytes) -> str:
        self.connections.append(str(len(self.connections)))
        return self.connections[-1]

    def drop(self) -> None:
        """Stop forwarding on the existing connections, without closing them."""
        self.proxy.cut(self.connections, [self.address])


@contextmanager
def nat_before(target: str) -> Iterator[Nat]:
    nat = Nat(target)
    with nat.proxy:
        yield nat


class FinishedTasks:
    def status(self, keys: list[int], **_: Any) -> list[TaskStatus]:
        return [TaskStatus(key=key, state=TaskState.DONE) for key in keys]


def speed_up(monkeypatch: pytest.MonkeyPatch, module: Any, constant: str, names: tuple[str, ...]) -> None:
    """Shorten the named durations among a module's gRPC options, so that the tests need not wait for minutes."""
    options = [(name, value // FASTER if name in names else value) for name, value in getattr(module, constant)]
    monkeypatch.setattr(module, constant, options)


@pytest.fixture
def nat(monkeypatch: pytest.MonkeyPatch) -> Iterator[Nat]:
    """A proxy in front of a real API server."""
    speed_up(monkeypatch, api_server, "SERVER_OPTIONS", INTERVALS)
    (address,) = free_addresses(1)
    server = api_server.ApiServer(FinishedTasks(), address)  # type: ignore[arg-type]
    server.start()
    try:
        with nat_before(address) as made:
            yield made
    finally:
        server.stop(0)


def test_clients_replace_a_dropped_connection(nat: Nat, monkeypatch: pytest.MonkeyPatch) -> None:
    speed_up(monkeypatch, connections, "CLIENT_OPTIONS", INTERVALS + TIMEOUTS)

    async def ask_twice() -> TaskStatus:
        async with AsyncClient(nat.address) as client:
            await client.status(1)
            nat.drop()
            return await client.status(1)

    with Client(nat.address) as client:
        client.status(1)
        nat.drop()
        assert client.status(1).state is TaskState.DONE
    assert uvloop.run(ask_twice()).state is TaskState.DONE


def test_the_server_permits_the_pings_of_an_idle_client_and_a_forked_child_does_not_disturb_them(
    nat: Nat, monkeypatch: pytest.MonkeyPatch
) -> None:
    speed_up(monkeypatch, connections, "CLIENT_OPTIONS", INTERVALS)
    program = FORKING_PROGRAM.format(options=connections.CLIENT_OPTIONS, idle_s=IDLE_S)
    done = subprocess.run([sys.executable, "-c", program, nat.address], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "too_many_pings" not in done.stderr
    assert len(nat.connections) == 2, "one for the parent and one for the child"


def test_a_slow_handshake_succeeds(nat: Nat) -> None:
    nat.proxy.set_rules({(nat.address, str(number)): Rule(delay_s=1.5) for number in range(100)})
    with Client(nat.address) as client:
        assert client.status(1).state is TaskState.DONE


def test_a_worker_replaces_a_dropped_connection(clusters) -> None:
    cluster = clusters.start()
    with nat_before(cluster.addresses) as nat, session_worker(nat.address):
        cluster.until_workers(1)
        assert cluster.client.submit("echo", "before").result() == "before"
        dropped = len(nat.connections)
        nat.drop()
        until(lambda: len(nat.connections) > dropped, "the worker did not reconnect")
        assert cluster.client.submit("echo", "again").result() == "again"
