"""The standard gRPC health service, `grpc.health.v1.Health/Check`, for load balancers and Kubernetes.

Its two messages have one field each and are encoded here, because the official package would constrain the version of
protobuf.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import grpc

SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"  # HealthCheckResponse: field 1, a number
SERVICE = "quorate.v1.Quorate"


def health_service(is_ready: Callable[[], bool], thread: ThreadPoolExecutor) -> grpc.GenericRpcHandler[bytes, bytes]:
    """Return a handler that reports readiness for the whole server and for the service `SERVICE`.

    It runs in `thread`, because a check that waited behind slow API calls would make a busy node look dead.
    """

    def check(request: bytes, context: grpc.ServicerContext) -> bytes:
        if request[2:] not in (b"", SERVICE.encode()):  # HealthCheckRequest: field 1, a length-prefixed string
            context.abort(grpc.StatusCode.NOT_FOUND, f"unknown service: use {SERVICE} or an empty name")
        return SERVING if is_ready() else NOT_SERVING

    check.experimental_thread_pool = thread  # type: ignore[attr-defined]
    handler = grpc.unary_unary_rpc_method_handler(check)  # without serializers, so messages are raw bytes
    return grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": handler})
