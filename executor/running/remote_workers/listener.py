"""The gRPC server to which remote workers connect.

This module only carries messages. They are produced and handled by the owner thread, which other threads reach through
an `OwnerThreadPortal`.

Each worker has one streaming call, served by two threads. One writes the messages that the owner thread has put into
the `WorkerStream`. The other passes the worker's messages to the owner thread, and blocks if that thread falls behind,
so that gRPC applies backpressure.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NoReturn

import grpc

from quorate.executor.errors import ExecutorError, HandlerError
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.rpc import workers_pb2_grpc
from quorate.executor.running.remote_workers.access import Access
from quorate.executor.running.remote_workers.grpc_options import SERVER_OPTIONS
from quorate.executor.running.remote_workers.remote_workers import OwnerThreadPortal
from quorate.executor.running.remote_workers.worker_stream import WorkerStream
from quorate.executor.running.system.loopback import is_loopback

WORKERS_MAX = 200  # streams per node, with two threads each
HELLO_TIMEOUT_S = 10.0
QUEUED_MESSAGES_MAX = 32  # messages per worker that can be queued for the owner thread
STOP_GRACE_S = 2.0

_log = logging.getLogger(__name__)


class WorkerListener:
    """Listens on `address` (`host:port`). `insecure` allows a non-loopback address without TLS."""

    def __init__(
        self,
        portal: OwnerThreadPortal,
        address: str,
        access: Access,
        *,
        insecure: bool = False,
        services: Sequence[Any] = (),
    ) -> None:
        """Raise `ExecutorError` if the address is not loopback and there is neither TLS nor `insecure`."""
        credentials = access.server()  # None without TLS
        if credentials is None and not is_loopback(address) and not insecure:
            raise ExecutorError(
                f"connections from remote workers to {address} would not be encrypted; configure certificates for the "
                "node, or listen on 127.0.0.1"
            )
        self._address = address
        self._credentials = credentials
        self._threads = ThreadPoolExecutor(WORKERS_MAX, thread_name_prefix="workers")
        self._server = grpc.server(self._threads, maximum_concurrent_rpcs=WORKERS_MAX, options=SERVER_OPTIONS)
        workers_pb2_grpc.add_WorkersServicer_to_server(_Servicer(portal, access), self._server)  # type: ignore[no-untyped-call]
        self._server.add_generic_rpc_handlers(services)

    def start(self) -> int:
        """Start the server and return the bound port. Raises `ExecutorError` if the address cannot be bound."""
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

    def stop(self, grace_s: float = STOP_GRACE_S) -> None:
        """Stop accepting workers, and cancel the streams that are still open after `grace_s`."""
        self._server.stop(grace_s).wait(grace_s + 1.0)
        self._threads.shutdown(wait=False, cancel_futures=True)


class _Servicer(workers_pb2_grpc.WorkersServicer):
    def __init__(self, portal: OwnerThreadPortal, access: Access) -> None:
        self._portal = portal
        self._access = access

    def Work(self, messages: Iterator[pb.FromWorker], context: grpc.ServicerContext) -> Iterator[pb.ToWorker]:
        """Serve one worker: authenticate it, register it, start its reader thread and yield its outgoing messages."""
        self._authenticate(context)
        hello = _read_hello(messages, context)
        stream = WorkerStream()
        try:
            self._portal.join(hello, stream)
        except HandlerError as error:
            _refuse(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
        except ExecutorError as error:
            _refuse(context, grpc.StatusCode.UNAVAILABLE, str(error))
        if not context.add_callback(lambda: self._end(stream)):  # the call has already ended
            self._end(stream)
        name = f"worker-{hello.name}"[:15]  # Linux limits thread names to 15 bytes
        threading.Thread(target=self._read, args=(messages, stream), name=name, daemon=True).start()
        yield from stream.messages()
        if context.is_active():  # the node closed the stream, so tell the worker why
            _refuse(context, grpc.StatusCode.UNAVAILABLE, stream.close_reason)

    def CountWorkers(self, request: pb.WorkerCountRequest, context: grpc.ServicerContext) -> pb.WorkerCount:
        self._authenticate(context)
        try:
            return self._portal.count(request)
        except ExecutorError as error:
            _refuse(context, grpc.StatusCode.UNAVAILABLE, str(error))

    def _authenticate(self, context: grpc.ServicerContext) -> None:
        if not self._access.lets_in(context.invocation_metadata()):
            _refuse(context, grpc.StatusCode.UNAUTHENTICATED, "the worker's token is missing or wrong")

    def _read(self, messages: Iterator[pb.FromWorker], stream: WorkerStream) -> None:
        """Pass the worker's messages to the owner thread, which releases `queue_capacity` for each that it takes."""
        queue_capacity = threading.Semaphore(QUEUED_MESSAGES_MAX)
        try:
            for message in messages:
                while not queue_capacity.acquire(timeout=1.0):
                    if not stream.is_open:
                        return
                self._portal.receive(stream, message, queue_capacity)
        except (grpc.RpcError, ExecutorError) as error:  # the stream broke, or the executor has stopped
            _log.debug("worker_stream_ended: %r", error)
        except Exception:  # grpc raises a bare Exception when a stream is cancelled
            if stream.is_open:
                _log.debug("worker_stream_ended", exc_info=True)
        self._end(stream)

    def _end(self, stream: WorkerStream) -> None:
        """Let the owner thread close the stream. Closing it here would drop the worker's queued messages."""
        try:
            self._portal.stream_ended(stream)
        except ExecutorError:
            stream.close("the executor has stopped")


def _read_hello(messages: Iterator[pb.FromWorker], context: grpc.ServicerContext) -> pb.WorkerHello:
    """Read the hello. Reject a worker that sends another message first, or nothing within `HELLO_TIMEOUT_S`."""
    timer = threading.Timer(HELLO_TIMEOUT_S, context.cancel)
    timer.daemon = True
    timer.start()
    try:
        message = next(messages, None)
    finally:
        timer.cancel()
    # "word" is the name of the protobuf `oneof` that holds the content of a message.
    if message is None or message.WhichOneof("word") != "hello":
        _refuse(context, grpc.StatusCode.INVALID_ARGUMENT, "the first message from a worker must be a hello")
    return message.hello


def _refuse(context: grpc.ServicerContext, code: grpc.StatusCode, why: str) -> NoReturn:
    """End the call with an error status. `context.abort` does so by raising an exception."""
    context.abort(code, why)
    raise AssertionError("abort returned")
