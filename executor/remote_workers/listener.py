"""Where remote workers connect: a gRPC server in front of an executor (shell).

Each worker has one call with two threads. One writes what the owner thread has put into its `WorkerStream`. The other hands what the worker
sends to the owner thread, and waits when that does not keep up, so that gRPC slows the worker down. Nothing is decided in here.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NoReturn

import grpc

from quorate.executor.errors import ExecutorError, HandlerError
from quorate.executor.loopback import is_loopback
from quorate.executor.remote_workers import workers_pb2 as pb
from quorate.executor.remote_workers import workers_pb2_grpc
from quorate.executor.remote_workers.access import Access
from quorate.executor.remote_workers.remote_workers import OwnerThreadPortal
from quorate.executor.remote_workers.wire import MESSAGE_BYTES_MAX
from quorate.executor.remote_workers.worker_stream import WorkerStream

WORKERS_MAX = 200  # streams of one node: two threads each
HELLO_S = 10.0
WAITING_MAX = 32  # messages of a worker that wait for the owner thread
STOP_S = 2.0

_log = logging.getLogger(__name__)


class WorkerListener:
    """Serves at `address` ("host:port") from `start` to `stop`. `insecure`: without certificates even beyond this machine."""

    def __init__(self, portal: OwnerThreadPortal, address: str, access: Access, *, insecure: bool = False) -> None:
        """Raises ExecutorError when others in the network could join, or read along."""
        credentials = access.server()
        if credentials is None and not is_loopback(address) and not insecure:
            raise ExecutorError(
                f"connections from remote workers to {address} would not be encrypted; configure certificates for the "
                "node, or listen on 127.0.0.1"
            )
        self._address, self._credentials = address, credentials
        self._threads = ThreadPoolExecutor(WORKERS_MAX, thread_name_prefix="workers")
        self._server = grpc.server(
            self._threads,
            maximum_concurrent_rpcs=WORKERS_MAX,
            options=[
                ("grpc.so_reuseport", 0),
                ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
                ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
            ],
        )
        workers_pb2_grpc.add_WorkersServicer_to_server(_Servicer(portal, access), self._server)  # type: ignore[no-untyped-call]

    def start(self) -> int:
        """The port, also if 0 was asked for. Raises ExecutorError when the address cannot be bound."""
        try:
            if self._credentials is None:
                port = self._server.add_insecure_port(self._address)
            else:
                port = self._server.add_secure_port(self._address, self._credentials)
        except RuntimeError:
            port = 0
        if port == 0:
            self._threads.shutdown(wait=False)
            raise ExecutorError(
                f"cannot listen for remote workers on {self._address}: the port is in use, or the address does not "
                "belong to this machine"
            )
        self._server.start()
        return int(port)

    def stop(self, grace_s: float = STOP_S) -> None:
        """Accepts no more workers; streams that are open may go on for the grace."""
        self._server.stop(grace_s).wait(grace_s + 1.0)
        self._threads.shutdown(wait=False, cancel_futures=True)


class _Servicer(workers_pb2_grpc.WorkersServicer):
    def __init__(self, portal: OwnerThreadPortal, access: Access) -> None:
        self._portal, self._access = portal, access

    def Work(self, messages: Iterator[pb.FromWorker], context: grpc.ServicerContext) -> Iterator[pb.ToWorker]:
        if not self._access.lets_in(context.invocation_metadata()):
            _refuse(context, grpc.StatusCode.UNAUTHENTICATED, "the worker's token is missing or wrong")
        hello = _read_hello(messages, context)
        stream = WorkerStream()
        try:
            self._portal.join(hello, stream)
        except HandlerError as error:
            _refuse(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
        except ExecutorError as error:
            _refuse(context, grpc.StatusCode.UNAVAILABLE, str(error))
        if not context.add_callback(lambda: self._end(stream)):
            self._end(stream)
        name = f"worker-{hello.name}"[:15]
        threading.Thread(target=self._read, args=(messages, stream), name=name, daemon=True).start()
        yield from stream.messages()
        if context.is_active():
            _refuse(context, grpc.StatusCode.UNAVAILABLE, stream.farewell)

    def _read(self, messages: Iterator[pb.FromWorker], stream: WorkerStream) -> None:
        received = threading.Semaphore(WAITING_MAX)
        try:
            for message in messages:
                while not received.acquire(timeout=1.0):
                    if not stream.is_open:
                        return
                self._portal.receive(stream, message, received)
        except (grpc.RpcError, ExecutorError) as error:  # the stream broke, or the executor has stopped
            _log.debug("worker_stream_ended: %r", error)
        except Exception:  # grpc raises a bare Exception when a stream is cancelled
            if stream.is_open:
                _log.debug("worker_stream_ended", exc_info=True)
        self._end(stream)

    def _end(self, stream: WorkerStream) -> None:
        """The owner thread closes the stream, after the worker's last message: closed here, that would be ignored."""
        try:
            self._portal.stream_ended(stream)
        except ExecutorError:
            stream.close("the executor has stopped")


def _read_hello(messages: Iterator[pb.FromWorker], context: grpc.ServicerContext) -> pb.WorkerHello:
    """The first message. A worker that sends nothing for a while, or something else, is refused."""
    timer = threading.Timer(HELLO_S, context.cancel)
    timer.daemon = True
    timer.start()
    try:
        message = next(messages, None)
    finally:
        timer.cancel()
    if message is None or message.WhichOneof("word") != "hello":
        _refuse(context, grpc.StatusCode.INVALID_ARGUMENT, "the first message from a worker must be a hello")
    return message.hello


def _refuse(context: grpc.ServicerContext, code: grpc.StatusCode, why: str) -> NoReturn:
    context.abort(code, why)
    raise AssertionError("abort returned")
