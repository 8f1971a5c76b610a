"""A remote worker with several addresses finds a suitable node, and changes it when necessary."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from quorate.executor.rpc import Access, RemoteWorker, remote_worker
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.rpc.node_choice import NodeList
from quorate.executor.rpc.spreading import NodeLoad
from tests.integration.remote_workers.raw_worker import RawWorker
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until

pytestmark = pytest.mark.timeout(60)

HANDLERS = "tests.contracts.runners.sync_handlers"
ACCESS = Access(token="0123456789abcdef0123456789abcdef")


class Node(ExecutorHarness):
    def __init__(self) -> None:
        super().__init__(())
        self.port = self.executor.listen("127.0.0.1:0", ACCESS)
        self.address = f"127.0.0.1:{self.port}"

    def join(self, *handlers: pb.HandlerTerms) -> RawWorker:
        worker = RawWorker(self.port, handlers=handlers, headers=ACCESS.headers())
        worker.heard("welcome")
        return worker


@pytest.fixture
def nodes() -> Iterator[tuple[Node, Node]]:
    both = Node(), Node()
    yield both
    for node in both:
        node.executor.stop(0.0)


def test_a_node_counts_the_staying_workers_with_the_same_handlers(nodes: tuple[Node, Node]) -> None:
    node, _ = nodes
    workers = [node.join(pb.HandlerTerms(name="work", version=version)) for version in ("", "1", "1", "2")]
    handlers = [node.executor.handlers["work"]]
    workers[2].say(leaving=pb.Leaving())
    workers[2].heard("drain")

    def loads(address: str, access: Access = ACCESS) -> list[NodeLoad]:
        return list(NodeList(address, access, insecure=False, spread=True).loads(handlers).values())

    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert loads(f"127.0.0.1:{silent.getsockname()[1]},{node.address}") == [NodeLoad(workers=2)]
    assert loads(node.address, Access()) == [NodeLoad()]  # without the token
    older = grpc.server(ThreadPoolExecutor(1))
    port = older.add_insecure_port("127.0.0.1:0")
    older.start()
    assert loads(f"127.0.0.1:{port}") == [NodeLoad()]
    older.stop(0).wait()
    for worker in workers:
        worker.hang_up()


def test_workers_even_out_when_a_node_is_available_again(
    nodes: tuple[Node, Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote_worker, "REBALANCE_S", (0.1, 0.3))
    first, second = nodes
    addresses = f"{first.address},{second.address}"
    first.executor.is_drained = True
    with (
        RemoteWorker(addresses, [HANDLERS], access=ACCESS, slots=1, spread=True) as one,
        RemoteWorker(addresses, [HANDLERS], access=ACCESS, slots=1, spread=True) as other,
    ):
        until(lambda: not (one.why_not_ready() or other.why_not_ready()), "the workers did not connect")
        assert "echo" not in first.executor.handlers
        first.executor.is_drained = False
        until(lambda: "echo" in first.executor.handlers, "no worker moved")
        assert [node.value("echo", 1) for node in nodes] == [1, 1]


def test_a_worker_moves_on_while_its_node_is_still_shutting_down(nodes: tuple[Node, Node]) -> None:
    first, second = nodes
    busy = first.join(pb.HandlerTerms(name="work"))
    first.offer("work")
    number = busy.task().number
    with RemoteWorker(f"{first.address},{second.address}", [HANDLERS], access=ACCESS, slots=1):
        until(lambda: "echo" in first.executor.handlers, "the worker did not connect")
        with ThreadPoolExecutor(1) as thread:
            thread.submit(first.executor.stop, 30.0)
            until(lambda: "echo" in second.executor.handlers, "the worker did not move")
            late = RawWorker(first.port, headers=ACCESS.headers())
            late.heard("end")
            assert "the node is shutting down" in str(late.error)
            late.hang_up()
            busy.end(number)
            busy.close()
