"""Serves `Wait` calls without occupying a thread while they wait.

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
from quorate.cluster.server.call_errors import check_count
from quorate.cluster.server.call_threads import CallThreads
from quorate.cluster.server.guard import METHOD_PREFIX
from quorate.cluster.server.servicer import Servicer, wait_s

WhenFinished = Callable[[Sequence[int], float, Callable[[], object]], None]

SENDERS_MAX = 16  # threads for one connection, which may be a proxy with many clients behind it


class DeferredWaits(grpc.ServerInterceptor):  # type: ignore[type-arg]  # generic only in the type stubs
    """Calls the servicer's `Wait` in one of `threads` once there is nothing left to wait for."""

    def __init__(self, servicer: Servicer, when_finished: WhenFinished, threads: Executor) -> None:
        self._senders = WeakValueDictionary[str, CallThreads]()  # by peer; each entry lasts as long as its threads
        self._lock = threading.Lock()

        def begin(request: pb.WaitRequest, context: grpc.ServicerContext, send: Callable[[Any], None]) -> None:
            peer = context.peer()

            def respond() -> None:
                try:
                    self._senders_of(peer).submit(send_last, servicer.Wait(request, context))
                except BaseException:
                    send(None)  # ends the call, with the status code of an abort if there was one
                    raise

            def send_last(response: pb.WaitResponse) -> None:
                try:
                    send(response)
                finally:
                    send(None)

            def finished() -> None:
                with suppress(RuntimeError):  # the server has stopped
                    threads.submit(respond)

            check_count(request.keys, context)
            timeout_s, request.timeout_s = wait_s(request, context), 0.0
            when_finished(list(request.keys), timeout_s, finished)

        begin.experimental_non_blocking = True  # type: ignore[attr-defined]
        self._handler: Any = grpc.unary_stream_rpc_method_handler(
            begin, pb.WaitRequest.FromString, pb.WaitResponse.SerializeToString
        )

    def _senders_of(self, peer: str) -> CallThreads:
        with self._lock:
            return self._senders.get(peer) or self._senders.setdefault(peer, CallThreads(SENDERS_MAX))

    def intercept_service(self, continuation: Callable[[Any], Any], handler_call_details: Any) -> Any:
        is_wait = handler_call_details.method == f"{METHOD_PREFIX}Wait"
        return self._handler if is_wait else continuation(handler_call_details)
