"""The gRPC call that carries a worker's connection. A node serves it on its API port and on `--workers-listen`.

Each connection has two threads: gRPC's sends the frames, and the other attaches the worker and then receives.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

import grpc
import msgspec

from quorate.cluster.node.members.workers_table import NAME_CHARACTERS_MAX
from quorate.cluster.node.workers.connected_worker import ConnectedWorker
from quorate.cluster.node.workers.connection import Connection
from quorate.cluster.node.workers.hosted_workers import HostedWorkers
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.manifest import Manifest, decode_manifest
from quorate.cluster.values.workers.protocol import FromWorker, Held, Hello
from quorate.executor import HandlerError
from quorate.executor.internal_api import Access

WORKERS_MAX = 200  # connections on one port
ATTACH_S = 60.0  # a worker that has not attached by then is disconnected
HELD_MAX, HELD_BYTES_MAX = 200_000, 1 << 30

Message = TypeVar("Message", bound=FromWorker)
Refusal = tuple[grpc.StatusCode, str]
Authorize = Callable[[Any], Refusal | None]  # given the metadata of a call

_log = logging.getLogger(__name__)


class _Rejected(Exception):
    """The worker cannot attach as it is, so trying again would not help."""


def wrong_token(access: Access, metadata: Any) -> Refusal | None:
    """Authorize a call on `--workers-listen`."""
    refusal = grpc.StatusCode.UNAUTHENTICATED, "the worker's token is missing or wrong"
    return None if access.lets_in(metadata) else refusal


def worker_service(workers: HostedWorkers, authorize: Authorize) -> Any:
    """Return the service. A connection ends when `authorize` no longer accepts its token."""
    places = threading.Semaphore(WORKERS_MAX)

    def work(frames: Iterator[bytes], context: grpc.ServicerContext) -> Iterator[bytes]:
        if refusal := authorize(context.invocation_metadata()):
            context.abort(*refusal)
        if not places.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, f"the node has {WORKERS_MAX} workers already")
        try:
            yield from _Call(workers, frames, context, authorize).frames()
        finally:
            places.release()

    # Connections last for days, so they get their own threads, and one more refuses the surplus.
    work.experimental_thread_pool = ThreadPoolExecutor(WORKERS_MAX + 1, "worker-send")  # type: ignore[attr-defined]
    handlers = {protocol.METHOD: grpc.stream_stream_rpc_method_handler(work)}
    return grpc.method_handlers_generic_handler(protocol.SERVICE, handlers)


class _Call:
    def __init__(
        self, workers: HostedWorkers, frames: Iterator[bytes], context: grpc.ServicerContext, authorize: Authorize
    ) -> None:
        self._workers = workers
        self._context = context
        self._authorize = authorize
        self._messages = self._decode(frames)
        self._connection = Connection()
        self._code = grpc.StatusCode.UNAVAILABLE

    def frames(self) -> Iterator[bytes]:
        connection = self._connection
        threading.Thread(target=self._receive, name="worker-receive", daemon=True).start()
        if self._context.add_callback(lambda: connection.close("the connection was lost")):
            yield from connection.frames()
        if not connection.is_finished and self._context.is_active():
            self._context.abort(self._code, connection.why_closed)

    def _decode(self, frames: Iterator[bytes]) -> Iterator[FromWorker]:
        for frame in frames:
            self._connection.received(frame)
            for message in protocol.decode_from_worker(frame):
                if type(message) is protocol.Received:
                    self._connection.confirmed(message)
                else:
                    yield message

    def _receive(self) -> None:
        worker, why = None, "the worker has ended the connection"
        try:
            worker = self._attach()
            for message in self._messages:
                worker.receive(message)
                if type(message) is protocol.Beat and (refusal := self._authorize(self._context.invocation_metadata())):
                    self._code, why = refusal
                    break
        except (_Rejected, HandlerError, msgspec.DecodeError) as error:
            self._code, why = grpc.StatusCode.INVALID_ARGUMENT, str(error)
        except Unavailable as error:
            why = str(error)
        except grpc.RpcError:
            why = "the connection was lost"
        except Exception as error:
            _log.exception("worker_connection_broke")
            why = f"internal error: {error!r}"
        self._connection.close(why)
        if worker is not None:
            worker.disconnect(why)
            self._workers.wake()

    def _attach(self) -> ConnectedWorker:
        timer = threading.Timer(ATTACH_S, self._context.cancel)
        timer.daemon = True
        timer.start()
        try:
            hello = _expected(Hello, next(self._messages, None))
            if hello.protocol != protocol.PROTOCOL:
                raise Unavailable(f"the node is older than the worker, which has version {hello.version}: upgrade it")
            if not (0 < len(hello.name) <= NAME_CHARACTERS_MAX and hello.name.isprintable()):
                raise _Rejected(f"a worker's name must have 1 to {NAME_CHARACTERS_MAX} printable characters")
            self._workers.require_open()
            if hello.revision:
                self._connection.use_window()
            held = self._held(hello)
            return self._workers.attach(hello, self._manifest(hello), held, self._connection)
        finally:
            timer.cancel()

    def _held(self, hello: Hello) -> list[Held]:
        held: list[Held] = []
        size = 0
        while len(held) < hello.held:
            held.append(self._next(hello, Held))
            if (size := size + len(held[-1].ticket)) > HELD_BYTES_MAX or len(held) > HELD_MAX:
                raise _Rejected("the worker has more tasks than any node would give it")
        return held

    def _manifest(self, hello: Hello) -> Manifest:
        if (manifest := self._workers.catalog.manifest(hello.digest)) is None:
            self._connection.put([protocol.NeedManifest()])
            manifest = decode_manifest(self._next(hello, protocol.Declarations).manifest)
        return manifest

    def _next(self, hello: Hello, expected: type[Message]) -> Message:
        while isinstance(message := next(self._messages, None), protocol.Beat):
            self._workers.renew_attaching(hello, message, self._connection)
        return _expected(expected, message)


def _expected(expected: type[Message], message: FromWorker | None) -> Message:
    if message is None:
        raise Unavailable("the worker has ended the connection")
    if not isinstance(message, expected):
        raise _Rejected(f"the worker has sent {type(message).__name__} instead of {expected.__name__}")
    return message
