"""An `AsyncClient` that serves one event loop after another keeps no connections of the loops that have ended."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing

import psutil
import pytest
import uvloop

from quorate import AsyncClient
from quorate.cluster.testing.memory_cluster import MemoryCluster
from tests.integration.clients.memory_server import served
from tests.waiting import until

WITHIN_S = 15.0  # much later, gRPC drops an unused connection by itself


@pytest.fixture
def address() -> Iterator[str]:
    with served(MemoryCluster({}, now_ms=lambda: 0)) as listening:
        yield listening


def connections_to(address: str) -> set[int]:
    """Return the local ports of this process's connections to the address."""
    port = int(address.rpartition(":")[2])
    return {one.laddr.port for one in psutil.Process().net_connections("tcp") if one.raddr and one.raddr.port == port}


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_the_connections_of_closed_loops_are_released(
    address: str, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    client = AsyncClient(address)
    for _ in range(5):
        with closing(new_loop()) as loop:
            loop.run_until_complete(client.status(1))
    until(lambda: len(connections_to(address)) == 1, "only the last loop's connection is left", within_s=WITHIN_S)
    asyncio.run(client.close())
    until(lambda: not connections_to(address), "no connection is left", within_s=WITHIN_S)


def test_a_loop_that_is_still_open_keeps_its_connection(address: str) -> None:
    client = AsyncClient(address)
    with asyncio.Runner() as lasting:
        lasting.run(client.status(1))
        [port] = connections_to(address)
        asyncio.run(client.status(1))
        lasting.run(client.status(1))
        assert port in connections_to(address)
        lasting.run(client.close())
