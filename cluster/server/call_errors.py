"""The deadlines, request validation and error codes that all calls of a node's gRPC API share."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sized
from typing import Any, NoReturn, Protocol, TypeVar

import grpc

from quorate.cluster.rpc import operator_calls, wire
from quorate.cluster.values.errors import Exhausted, Refused, Unavailable
from quorate.consensus import ConsensusError, InvalidArgument

CALL_S = 10.0  # the time allowed for a call whose caller gives no deadline
CALL_MAX_S = 60.0  # caps the caller's deadline
# The node leaves this share of the caller's time for its answer, within the bounds below. On a busy machine or a slow
# network, the caller would otherwise get a timeout instead of the reason for it.
ANSWER_SHARE = 0.25
ANSWER_MIN_S, ANSWER_MAX_S = 0.05, 0.5

Answer = TypeVar("Answer")
_log = logging.getLogger(__name__)


class CallContext(Protocol):
    """The part of gRPC's `ServicerContext` that `submit_server.py` also implements, for submits without gRPC."""

    def time_remaining(self) -> float | None: ...
    def set_trailing_metadata(self, trailing_metadata: Any, /) -> None: ...
    def abort(self, code: grpc.StatusCode, details: str) -> NoReturn: ...


def left_s(context: CallContext) -> float:
    """Return the seconds that the node may spend on this call."""
    remaining_s: float | None = context.time_remaining()
    if remaining_s is None:
        return CALL_S
    answer_s = min(max(remaining_s * ANSWER_SHARE, ANSWER_MIN_S), ANSWER_MAX_S)
    return min(max(remaining_s - answer_s, 0.001), CALL_MAX_S)


def check_count(items: Sized, context: CallContext) -> None:
    """Abort the call unless it has 1 to `wire.TASKS_MAX` items."""
    answer(context, lambda: operator_calls.check_count(items))


def refuse(context: CallContext, message: str) -> NoReturn:
    """Abort the call with INVALID_ARGUMENT."""
    context.abort(grpc.StatusCode.INVALID_ARGUMENT, message)
    raise AssertionError("abort raises")  # unreachable


def answer(context: CallContext, work: Callable[[], Answer]) -> Answer:
    """Return the result of `work`, or abort the call with the gRPC status code that matches its error.

    Unexpected exceptions are logged and become INTERNAL.
    """
    try:
        return work()
    except Unavailable as error:
        code, message = grpc.StatusCode.UNAVAILABLE, str(error)
    except Exhausted as error:
        code, message = grpc.StatusCode.RESOURCE_EXHAUSTED, str(error)
        context.set_trailing_metadata(((wire.RETRY_AFTER, f"{error.retry_after_s:.3f}"),))
    except (Refused, ConsensusError) as error:
        # The Raft group also refuses when it has no quorum, is overloaded or is stopping: try another node.
        is_temporary = isinstance(error, ConsensusError) and not isinstance(error, InvalidArgument)
        code, message = grpc.StatusCode.UNAVAILABLE if is_temporary else grpc.StatusCode.INVALID_ARGUMENT, str(error)
    except Exception as error:
        _log.exception("api_call_failed")
        code, message = grpc.StatusCode.INTERNAL, f"the node failed: {type(error).__name__}: {error}"
    context.abort(code, message)
    raise AssertionError("abort raises")  # unreachable


class Aborted(Exception):
    """The servicer has aborted a `DirectCall`."""


class DirectCall:
    """The `CallContext` of a call that does not arrive over gRPC. It records the status with which the call is aborted."""

    def __init__(self, timeout_s: float) -> None:
        self._deadline = time.monotonic() + timeout_s
        self.code = grpc.StatusCode.UNKNOWN
        self.details = ""
        self.retry_after_s: float | None = None

    def time_remaining(self) -> float:
        return max(0.0, self._deadline - time.monotonic())

    def set_trailing_metadata(self, trailing_metadata: Any, /) -> None:
        self.retry_after_s = float(dict(trailing_metadata)[wire.RETRY_AFTER])  # the only trailer

    def abort(self, code: grpc.StatusCode, details: str) -> NoReturn:
        self.code, self.details = code, details
        raise Aborted
