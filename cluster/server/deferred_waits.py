"""Serves `Wait` and `Log` calls without occupying a thread while they wait.

gRPC's threaded server lets only streaming handlers respond later, which its own health service relies on. On the wire,
a stream with one message is a unary response, so clients see no difference.

Sending such a message blocks until the client's connection has taken it, which a suspended client never lets happen.
Each connection therefore has its own threads for sending.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

import grpc

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.server.call_errors import check_count, left_s
from quorate.cluster.server.call_threads import CallThreads
from quorate.cluster.server.guard import METHOD_PREFIX
from quorate.cluster.server.servicer import WAIT_SLICE_S, Servicer, wait_s

WhenFinished = Callable[[Sequence[int], float, Callable[[], object]], None]
WhenLogged = Callable[[int, str, float, Callable[[], object]], None]

SENDERS_MAX = 16  # threads for one connection, which may be a proxy with many clients behind it


class DeferredWaits(grpc.ServerInterceptor):  # type: ignore[type-arg]  # generic only in the type stubs
    """Calls the servicer's `Wait` or `Log` in one of `threads` once there is nothing left to wait for."""

    def __init__(
        self, servicer: Servicer, when_finished: WhenFinished, when_logged: WhenLogged, threads: Executor
    ) -> None:
        self._senders = WeakValueDictionary[str, CallThreads]()  # by peer; each entry lasts as long as its threads
        self._lock = threading.Lock()
        self._threads = threads

        def await_tasks(request: pb.WaitRequest, context: grpc.ServicerContext, ready: Callable[[], None]) -> None:
            check_count(request.keys, context)
            timeout_s, request.timeout_s = wait_s(request, context), 0.0
            when_finished(list(request.keys), timeout_s, ready)

        def await_log(request: pb.LogRequest, context: grpc.ServicerContext, ready: Callable[[], None]) -> None:
            timeout_s = max(0.0, min(request.wait_s, WAIT_SLICE_S, left_s(context) / 2))  # the rest is for reading
            when_logged(request.key, request.after, timeout_s, ready)

        self._handlers = {
            f"{METHOD_PREFIX}Wait": self._handler(await_tasks, servicer.Wait, pb.WaitRequest, pb.WaitResponse),
            f"{METHOD_PREFIX}Log": self._handler(await_log, servicer.Log, pb.LogRequest, pb.LogResponse),
        }

    def _handler(
        self, wait: Callable[..., None], serve: Callable[..., Any], request_type: Any, response_type: Any
    ) -> Any:
        """Return the handler of a call that `serve` answers once `wait` has called back."""

        def begin(request: Any, context: grpc.ServicerContext, send: Callable[[Any], None]) -> None:
            peer = context.peer()

            def respond() -> None:
                try:
                    self._senders_of(peer).submit(send_last, serve(request, context))
                except BaseException:
                    send(None)  # ends the call, with the status code of an abort if there was one
                    raise

            def send_last(response: Any) -> None:
                try:
                    send(response)
                finally:
                    send(None)

            def ready() -> None:
                with suppress(RuntimeError):  # the server has stopped
                    self._threads.submit(respond)

            wait(request, context, ready)

        begin.experimental_non_blocking = True  # type: ignore[attr-defined]
        return grpc.unary_stream_rpc_method_handler(begin, request_type.FromString, response_type.SerializeToString)

    def _senders_of(self, peer: str) -> CallThreads:
        with self._lock:
            return self._senders.get(peer) or self._senders.setdefault(peer, CallThreads(SENDERS_MAX))

    def intercept_service(self, continuation: Callable[[Any], Any], handler_call_details: Any) -> Any:
        return self._handlers.get(handler_call_details.method) or continuation(handler_call_details)
