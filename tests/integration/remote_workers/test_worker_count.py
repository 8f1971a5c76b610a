"""A node helps a remote worker with several addresses to choose among them."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from quorate.executor.rpc import Access, workers_pb2_grpc
from quorate.executor.rpc import workers_pb2 as pb
from tests.integration.remote_workers.raw_worker import RawWorker
from tests.integration.standalone_executor.executor_harness import ExecutorHarness

pytestmark = pytest.mark.timeout(60)

ACCESS = Access(token="0123456789abcdef0123456789abcdef")


class Node(ExecutorHarness):
    def __init__(self) -> None:
        super().__init__(())
        self.port = self.executor.listen("127.0.0.1:0", ACCESS)

    def join(self, version: str = "") -> RawWorker:
        worker = RawWorker(self.port, handlers=(pb.HandlerTerms(name="work", version=version),), access=ACCESS)
        worker.heard("welcome")
        return worker

    def count(self, access: Access = ACCESS) -> pb.WorkerCount:
        request = pb.WorkerCountRequest(handlers=[pb.HandlerTerms(name="work", version="1")])
        with grpc.insecure_channel(f"127.0.0.1:{self.port}") as channel:
            return workers_pb2_grpc.WorkersStub(channel).CountWorkers(request, metadata=access.headers())


@pytest.fixture
def node() -> Iterator[Node]:
    node = Node()
    yield node
    node.executor.stop(0.0)


def test_a_node_counts_the_staying_workers_with_the_same_handlers(node: Node) -> None:
    workers = [node.join(version) for version in ("", "1", "1", "2")]
    workers[2].say(leaving=pb.Leaving())
    workers[2].heard("drain")
    assert node.count() == pb.WorkerCount(workers=2)
    node.executor.is_drained = True
    assert node.count().is_drained
    with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
        node.count(Access())
    for worker in workers:
        worker.hang_up()


def test_a_node_that_shuts_down_tells_its_workers_and_refuses_new_ones(node: Node) -> None:
    busy = node.join()
    node.offer("work")
    number = busy.task().number
    with ThreadPoolExecutor(1) as thread:
        thread.submit(node.executor.stop, 30.0)
        busy.until(lambda: any(each.drain.is_shutdown for each in busy.messages), "the shutdown is announced")
        late = RawWorker(node.port, access=ACCESS)
        late.heard("end")
        assert "the node is shutting down" in str(late.error)
        late.hang_up()
        busy.end(number)
        busy.close()


def test_a_node_interrupts_a_task_before_its_grace_period_ends(node: Node) -> None:
    busy = node.join()
    node.offer("work")
    number = busy.task().number
    with ThreadPoolExecutor(1) as thread:
        thread.submit(node.executor.stop, 2.0)
        busy.until(lambda: any(each.cancel.is_shutdown for each in busy.messages), "the task is interrupted")
        busy.end(number, status=pb.TaskEnd.CANCELLED)
        busy.hang_up()
