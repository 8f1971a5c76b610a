"""Runs no-op tasks in a remote worker or an HTTP service, each a separate process on this machine.

The tasks come from a standalone executor: the part of a node that schedules tasks, used here without Kafka or Raft. A
remote worker connects to it over gRPC. Run as a program, this module is the HTTP service, and prints its port. Given
a node's address, it is the remote worker.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from queue import Empty, SimpleQueue

import grpc

from bench.workloads.standalone import StandaloneExecutor, standalone_executor
from quorate.executor import Lane, of_services
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.rpc import workers_pb2_grpc

READY_S = 30.0
SLOTS = 8  # tasks that the remote worker runs concurrently
NOOP_S = 1e-6  # the run time that it reports, from which the executor learns that the tasks are short
ANSWER = b"HTTP/1.1 204 No Content\r\n\r\n"
END_OF_HEAD = b"\r\n\r\n"


@contextmanager
def grpc_worker(workers: int) -> Iterator[StandaloneExecutor]:
    """Yield an executor that is served by one remote worker. `workers` is passed on to `Executor`."""
    standalone = StandaloneExecutor(Lane.CPU_SHORT, workers=workers)
    port = standalone.executor.listen("127.0.0.1:0")
    worker = subprocess.Popen([sys.executable, "-m", "bench.workloads.remote", f"127.0.0.1:{port}"])
    try:
        end_s = time.monotonic() + READY_S
        while "noop" not in standalone.executor.handlers:
            if time.monotonic() > end_s:
                raise RuntimeError(f"the worker did not come within {READY_S:g} s")
            time.sleep(0.01)
        yield standalone
    finally:
        worker.terminate()
        worker.wait()
        standalone.executor.stop()


@contextmanager
def http_service(workers: int) -> Iterator[StandaloneExecutor]:
    """Yield an executor whose handler is an HTTP service that responds immediately."""
    service = subprocess.Popen([sys.executable, "-m", "bench.workloads.remote"], stdout=subprocess.PIPE, text=True)
    try:
        assert service.stdout is not None
        port = int(service.stdout.readline())
        with standalone_executor(
            Lane.IO_SHORT, of_services([f"noop=http://127.0.0.1:{port}/noop"]), workers=workers
        ) as standalone:
            yield standalone
    finally:
        service.terminate()
        service.wait()


def _work(node: str) -> None:
    """Act as a minimal worker of `workers.proto`, which reports each task as done."""
    outgoing: SimpleQueue[pb.FromWorker] = SimpleQueue()
    handlers = [pb.HandlerTerms(name="noop")]
    outgoing.put(pb.FromWorker(hello=pb.WorkerHello(protocol=1, name="bench", slots=SLOTS, handlers=handlers)))

    def messages() -> Iterator[pb.FromWorker]:
        beats = count(1)
        while True:
            try:
                yield outgoing.get(timeout=1.0)
            except Empty:
                yield pb.FromWorker(beat=pb.WorkerBeat(number=next(beats)))

    serials = count(1)
    for message in workers_pb2_grpc.WorkersStub(grpc.insecure_channel(node)).Work(messages()):  # type: ignore[no-untyped-call]
        if ends := [pb.TaskEnd(number=task.number, wall_s=NOOP_S, cpu_s=NOOP_S) for task in message.run.tasks]:
            outgoing.put(pb.FromWorker(ended=pb.TasksEnded(serial=next(serials), tasks=ends)))


class _Service(asyncio.Protocol):
    """A minimal HTTP server for this benchmark's requests, which have a body of two bytes."""

    def __init__(self) -> None:
        self._unread = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._unread += data
        _, end, body = self._unread.partition(END_OF_HEAD)
        if end and len(body) >= 2:
            self._unread = b""
            self._transport.write(ANSWER)  # type: ignore[attr-defined]


async def _serve() -> None:
    server = await asyncio.get_running_loop().create_server(_Service, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    if len(sys.argv) > 1:
        _work(sys.argv[1])
    else:
        asyncio.run(_serve())
