"""Maps gRPC status codes to the client's exceptions."""

from __future__ import annotations

from typing import Any

import grpc

from quorate.cluster.rpc import wire
from quorate.cluster.values.errors import Exhausted, NobodyThere, QuorateError, Refused, Unavailable

REFUSED_CODES = {
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.RESOURCE_EXHAUSTED,  # gRPC's own code for a message over the limit
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.PERMISSION_DENIED,
}
NO_CONNECTION = ("failed to connect", "connections to all backends")  # gRPC's own wording, as opposed to a node's


def error_of(address: str, error: Any) -> QuorateError:
    """Return the exception for a `grpc.RpcError`."""
    return error_of_code(address, error.code(), error.details() or "no details", _retry_after_s(error))


def error_of_code(address: str, code: grpc.StatusCode, details: str, retry_after_s: float | None) -> QuorateError:
    """Return the exception for a status code. A node sends `retry_after_s` only when it applies backpressure."""
    if code is grpc.StatusCode.RESOURCE_EXHAUSTED and retry_after_s is not None:
        return Exhausted(details, retry_after_s=retry_after_s)
    if code is grpc.StatusCode.UNIMPLEMENTED:
        return Refused(f"{address} runs a version that does not support this call: upgrade it, or use another node")
    if code in REFUSED_CODES:
        return Refused(details)
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        return Unavailable(f"{address} did not answer in time")
    if code is grpc.StatusCode.UNAVAILABLE and any(phrase in details for phrase in NO_CONNECTION):
        return NobodyThere(f"{address} does not accept connections")
    return Unavailable(f"{address}: {details}")


def _retry_after_s(error: Any) -> float | None:
    trailers = dict(error.trailing_metadata() or ())
    try:
        return float(trailers[wire.RETRY_AFTER])
    except (KeyError, ValueError):
        return None
