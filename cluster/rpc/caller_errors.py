"""Maps gRPC status codes to the client's exceptions."""

from __future__ import annotations

from typing import Any

import grpc

from quorate.cluster.rpc import wire
from quorate.cluster.values.errors import Exhausted, NobodyThere, QuorateError, Refused, Unavailable

CODES = {code.value[0]: code for code in grpc.StatusCode}  # by number
REFUSED_CODES = {
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.RESOURCE_EXHAUSTED,  # gRPC's own code for a message over the limit
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.PERMISSION_DENIED,
}
# Phrases in gRPC's own error details, as opposed to a node's.
NO_CONNECTION = ("failed to connect", "connections to all backends")
NO_ADDRESS = ("DNS resolution failed", "errors resolving", "address lookup failed")
# The causes of a failed connection that rule out TLS, each with its description.
NETWORK_CAUSES = {
    "connection refused": "does not accept connections",
    "no route to host": "cannot be reached: no route to host",
    "network is unreachable": "cannot be reached: the network is unreachable",
    **dict.fromkeys(("timed out", "timeout", "endpoint closing"), "is silent: the connection timed out"),
}


class TimedOut(Unavailable):
    """A node has sent no response by the deadline, not even an error."""


def timed_out(address: str) -> TimedOut:
    return TimedOut(f"{address} did not answer in time")


def error_of(address: str, error: Any, tls_problem: str | None = None) -> QuorateError:
    """Return the exception for a `grpc.RpcError`. `tls_problem` is the cause that a repeated handshake has shown."""
    details = error.details() or "no details"
    if _says(error, NO_CONNECTION):
        cause = tls_problem or details.rpartition("last error: ")[2]
        return NobodyThere(f"{address} {_network_cause(error) or f'cannot be connected to: {cause}'}")
    if _says(error, NO_ADDRESS):
        return Unavailable(f"{address} cannot be reached: the DNS lookup of its name failed")
    return error_of_code(address, error.code(), details, _retry_after_s(error))


def is_connection_failure(error: Any) -> bool:
    """Return whether a call failed because gRPC could not connect."""
    return _says(error, NO_CONNECTION + NO_ADDRESS)


def may_be_tls_failure(error: Any) -> bool:
    """Return whether a handshake failed. gRPC reports most TLS problems only as a closed socket."""
    return _says(error, NO_CONNECTION) and _network_cause(error) is None


def _says(error: Any, phrases: tuple[str, ...]) -> bool:
    return error.code() is grpc.StatusCode.UNAVAILABLE and any(phrase in (error.details() or "") for phrase in phrases)


def _network_cause(error: Any) -> str | None:
    return next((cause for phrase, cause in NETWORK_CAUSES.items() if phrase in error.details().lower()), None)


def error_of_code(address: str, code: grpc.StatusCode, details: str, retry_after_s: float | None) -> QuorateError:
    """Return the exception for a status code. A node sends `retry_after_s` only when it applies backpressure."""
    if code is grpc.StatusCode.RESOURCE_EXHAUSTED and retry_after_s is not None:
        return Exhausted(details, retry_after_s=retry_after_s)
    if code is grpc.StatusCode.UNIMPLEMENTED:
        return Refused(f"{address} does not support this call ({details}): upgrade the node, or check a proxy's routes")
    if code in REFUSED_CODES:
        return Refused(details)
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        return timed_out(address)
    return Unavailable(f"{address}: {details}")


def _retry_after_s(error: Any) -> float | None:
    trailers = dict(error.trailing_metadata() or ())
    try:
        return float(trailers[wire.RETRY_AFTER])
    except (KeyError, ValueError):
        return None
