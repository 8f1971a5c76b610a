"""The gRPC calls for broadcasts. They have their own threads, so that polls never delay the other calls."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc

from quorate.cluster.node.broadcasts.listeners import LISTENERS_MAX
from quorate.cluster.node.broadcasts.relay import BroadcastRelay
from quorate.cluster.server.guard import Guard
from quorate.cluster.values import broadcasts
from quorate.cluster.values.broadcasts import Answer, Body, Publish, Receive, Subscribe
from quorate.cluster.values.errors import Refused, Unavailable

SPARE_THREADS = 32  # for the calls other than polls


def broadcast_service(relay: BroadcastRelay, guard: Guard) -> Any:
    """Return the service. Its threads start on demand."""
    threads = ThreadPoolExecutor(LISTENERS_MAX + SPARE_THREADS, "broadcast-call")

    def handler(serve: Callable[[Body], Answer], expected: type[Body]) -> Any:
        def call(request: bytes, context: grpc.ServicerContext) -> bytes:
            if refusal := guard.broadcast_refusal(context.invocation_metadata()):
                context.abort(*refusal)
            try:
                return broadcasts.encode(serve(broadcasts.decode(request, expected)))
            except Refused as error:
                context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
            except Unavailable as error:
                context.abort(grpc.StatusCode.UNAVAILABLE, str(error))

        call.experimental_thread_pool = threads  # type: ignore[attr-defined]
        return grpc.unary_unary_rpc_method_handler(call)

    handlers = {
        broadcasts.PUBLISH: handler(relay.publish, Publish),
        broadcasts.SUBSCRIBE: handler(relay.subscribe, Subscribe),
        broadcasts.RECEIVE: handler(relay.receive, Receive),
    }
    return grpc.method_handlers_generic_handler(broadcasts.SERVICE, handlers)
