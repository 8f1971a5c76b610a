"""The standard health service of gRPC, `grpc.health.v1.Health/Check`, for load balancers and Kubernetes (shell).

Its two messages are one field each. The package that has them would tie this one to its versions of protobuf.
"""

from __future__ import annotations

from collections.abc import Callable

import grpc

SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"  # HealthCheckResponse: field 1, a number
OWN = "quorate.v1.Quorate"


def health_service(is_ready: Callable[[], bool]) -> grpc.GenericRpcHandler[bytes, bytes]:
    """Of the whole server, and of `OWN` by name."""

    def check(request: bytes, context: grpc.ServicerContext) -> bytes:
        if request[2:] not in (b"", OWN.encode()):  # HealthCheckRequest: field 1, a text with its length before it
            context.abort(grpc.StatusCode.NOT_FOUND, f"unknown service: use {OWN} or an empty name")
        return SERVING if is_ready() else NOT_SERVING

    handler = grpc.unary_unary_rpc_method_handler(check)  # bytes go in and out as they are
    return grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": handler})
