"""Implements the gRPC calls. Administrative ("operator") calls are generated from `rpc/operator_calls.py`.

Every call has a deadline: the caller's, or `CALL_S` if it gave none. A waiting call returns after `WAIT_SLICE_S`,
and the client calls again, so a client that disappears leaves no state on the node.

`answer` runs a call's work and turns its errors into gRPC status codes.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from inspect import signature
from typing import TYPE_CHECKING, Any

import grpc

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc import quorate_pb2_grpc, wire
from quorate.cluster.rpc.key_runs import decode_runs, encode_ascending
from quorate.cluster.rpc.mirror import fill
from quorate.cluster.rpc.operator_calls import CALLS, OperatorCall, answer_of, arguments_of
from quorate.cluster.server.call_errors import CallContext, answer, check_count, left_s, refuse
from quorate.cluster.values.errors import Exhausted, Unavailable
from quorate.cluster.values.task import Submitted

if TYPE_CHECKING:  # the in-memory test cluster uses this module without the node's libraries
    from quorate.cluster.node.api.node_api import NodeApi
    from quorate.cluster.node.submitting.local_keys import LocalKeys

WAIT_SLICE_S = 5.0  # long enough to be cheap, short enough that stopping a node is not held up


class Servicer(quorate_pb2_grpc.QuorateServicer):
    """Serves `api`, which is a node or the in-memory cluster that replaces it in tests.

    `submit_port` is a TCP port for cheaper submits, which is advertised in the responses to gRPC submits.
    `await_majority` waits for a Raft quorum, given a timeout.
    """

    submit_port: pb.SubmitPort | None = None
    local_keys: Callable[[], LocalKeys] | None = None  # only on a real node

    def __init__(self, api: NodeApi, await_majority: Callable[[float], None] | None = None) -> None:
        self._api = api
        self._await_majority = await_majority

    def Submit(self, request: pb.SubmitRequest, context: grpc.ServicerContext) -> pb.SubmitResponse:
        response = self.submit(request, context)
        if self.submit_port is not None:
            response.submit_port.CopyFrom(self.submit_port)
        return response

    def submit(self, request: pb.SubmitRequest, context: CallContext) -> pb.SubmitResponse:
        """Handle a submit that arrived over gRPC or on the submit port."""
        check_count(request.tasks, context)
        tasks = wire.tasks_from_message(request)
        results = answer(context, lambda: _raise_if_all_exhausted(self._api.submit(tasks, timeout_s=left_s(context))))
        return wire.submitted_to_message(results)

    def Reserve(self, request: pb.ReserveRequest, context: grpc.ServicerContext) -> pb.ReserveResponse:
        """Issue unused keys, which the client assigns to its tasks."""
        if not 1 <= request.count <= wire.KEYS_MAX:
            refuse(context, f"cannot reserve {request.count} keys: request 1 to {wire.KEYS_MAX} per call")
        if request.is_for_single_tasks and self.local_keys is not None:
            local = answer(context, self.local_keys)
            if skipped := local.addresses_to_skip(request.addresses):
                return pb.ReserveResponse(addresses_to_skip=skipped)
            if own := answer(context, lambda: local.take(request.count, left_s(context))):
                return pb.ReserveResponse(runs=encode_ascending(own))
        keys = answer(context, lambda: self._api.reserve(request.count, timeout_s=left_s(context)))
        return pb.ReserveResponse(first=keys.start, count=len(keys))

    def Status(self, request: pb.StatusRequest, context: grpc.ServicerContext) -> pb.StatusResponse:
        check_count(request.keys, context)
        keys = list(request.keys)
        statuses = answer(
            context, lambda: self._api.status(keys, with_result=request.with_result, timeout_s=left_s(context))
        )
        if request.with_description:
            statuses = answer(context, partial(self._api.describe, statuses, timeout_s=left_s(context) / 2))
        return pb.StatusResponse(tasks=[wire.status_to_message(status) for status in statuses])

    def Wait(self, request: pb.WaitRequest, context: grpc.ServicerContext) -> pb.WaitResponse:
        return self.wait(request, context)

    def wait(self, request: pb.WaitRequest, context: CallContext) -> pb.WaitResponse:
        """Wait briefly for the tasks to finish, and return the keys of those that have not."""
        check_count(request.keys, context)
        keys = list(request.keys)
        still_open = answer(context, lambda: self._api.wait(keys, timeout_s=wait_s(request, context)))
        if still_open or not request.with_result:
            return pb.WaitResponse(open_keys=still_open)
        # Answer well before the deadline. The client asks separately for a result that was not read in time.
        timeout_s = left_s(context) / 3
        statuses = answer(context, lambda: self._api.status(keys, with_result=True, timeout_s=timeout_s))
        return pb.WaitResponse(tasks=map(wire.status_to_message, statuses))

    def Cancel(self, request: pb.CancelRequest, context: grpc.ServicerContext) -> pb.CancelResponse:
        check_count(request.keys, context)
        keys = list(request.keys)
        results = answer(
            context, lambda: self._api.cancel(keys, is_forced=request.is_forced, timeout_s=left_s(context))
        )
        return pb.CancelResponse(tasks=[wire.cancellation_to_message(one) for one in results])

    def Count(self, request: pb.CountRequest, context: grpc.ServicerContext) -> pb.CountResponse:
        """Count tasks by state, and return the unfinished keys. Both sets of keys are run-length encoded."""
        try:
            keys = decode_runs(request.runs)
        except ValueError as error:
            refuse(context, str(error))
        counts, open_keys = answer(context, lambda: self._api.count(keys, only_finished=request.only_finished))
        return pb.CountResponse(counts=fill(pb.TaskCounts(), counts), open_runs=encode_ascending(open_keys))

    def Log(self, request: pb.LogRequest, context: grpc.ServicerContext) -> pb.LogResponse:
        """Return the next entries of a task's log. On a real node, `DeferredWaits` has waited for them."""
        key, after, is_following = request.key, request.after, request.wait_s > 0
        page = answer(
            context, lambda: self._api.log_page(key, after, timeout_s=left_s(context), is_following=is_following)
        )
        return fill(pb.LogResponse(), page)

    def before_change(self, context: grpc.ServicerContext) -> None:
        """Wait for a quorum, then check that the caller is still connected. Raises `Unavailable`.

        This prevents a change from being made after its caller has given up. The deadline alone cannot do that: the
        caller may have been interrupted, and a node that was paused starts counting only when it reads the request.
        """
        if self._await_majority is None:
            return
        self._await_majority(left_s(context))
        if not context.is_active():
            raise Unavailable("nothing was changed: the client disconnected")


def wait_s(request: pb.WaitRequest, context: CallContext) -> float:
    return max(0.0, min(request.timeout_s, WAIT_SLICE_S, left_s(context)))


@cache
def _has_deadline(function: Callable[..., Any]) -> bool:
    return "timeout_s" in signature(function).parameters


def _operator_method(call: OperatorCall) -> Callable[..., Any]:
    """Return the servicer method for one operator call."""

    def serve(self: Servicer, request: Any, context: grpc.ServicerContext) -> Any:
        answer(context, lambda: call.check(request))
        if call.is_change:
            answer(context, lambda: self.before_change(context))
        arguments = arguments_of(request)
        if _has_deadline(getattr(type(self._api), call.function)):
            arguments["timeout_s"] = left_s(context)
        return answer_of(call, answer(context, lambda: getattr(self._api, call.function)(**arguments)))

    return serve


for _name, _call in CALLS.items():
    setattr(Servicer, _name, _operator_method(_call))


def _raise_if_all_exhausted(answers: list[Submitted]) -> list[Submitted]:
    """Return `answers`, or raise `Exhausted` if backpressure rejected every task."""
    if any(one.code != "resource-exhausted" for one in answers):
        return answers
    retry_after_s = min(one.retry_after_s for one in answers)
    raise Exhausted(answers[0].error or "", retry_after_s=retry_after_s)
