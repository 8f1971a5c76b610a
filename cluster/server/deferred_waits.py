"""Serves `Wait` calls without occupying a thread while they wait.

gRPC's threaded server lets only streaming handlers respond later, which its own health service relies on. On the wire,
a stream with one message is a unary response, so clients see no difference.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from typing import Any

import grpc

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.server.call_errors import check_count
from quorate.cluster.server.guard import METHOD_PREFIX
from quorate.cluster.server.servicer import Servicer, wait_s

WhenFinished = Callable[[Sequence[int], float, Callable[[], object]], None]


class DeferredWaits(grpc.ServerInterceptor):  # type: ignore[type-arg]  # generic only in the type stubs
    """Calls the servicer's `Wait` in one of `threads` once there is nothing left to wait for."""

    def __init__(self, servicer: Servicer, when_finished: WhenFinished, threads: Executor) -> None:
        def begin(request: pb.WaitRequest, context: grpc.ServicerContext, send: Callable[[Any], None]) -> None:
            def respond() -> None:
                try:
                    send(servicer.Wait(request, context))
                finally:
                    send(None)  # ends the call, with the status code of an abort if there was one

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

    def intercept_service(self, continuation: Callable[[Any], Any], handler_call_details: Any) -> Any:
        is_wait = handler_call_details.method == f"{METHOD_PREFIX}Wait"
        return self._handler if is_wait else continuation(handler_call_details)
