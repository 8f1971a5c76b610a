"""The routes of the HTTP API.

Each request is passed to the ordinary gRPC client with the caller's token, so validation, limits, deduplication and
failover work exactly as they do over gRPC. The web UI's cookie is never accepted, because browsers attach it without
being asked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.rpc.operator_calls import needed_role
from quorate.cluster.values.errors import Exhausted, QuorateError, Refused, ResultGone, WaitTimeout
from quorate.cluster.values.query_text import parse_query
from quorate.cluster.values.task import TaskState
from quorate.cluster.web.api import responses
from quorate.cluster.web.api.log_events import LogStreams, serve_log
from quorate.cluster.web.api.openapi import openapi_document
from quorate.cluster.web.api.requests import BODY_BYTES_MAX, parse_flag, parse_limit, parse_wait_s, submitted_task
from quorate.cluster.web.authorizer import RequestAuthorizer, json_bytes
from quorate.cluster.web.lists import key_of
from quorate.cluster.web.node_calls import TIMEOUT_S, NodeCalls
from quorate.executor import PayloadError

REQUESTS_MAX = 100  # concurrent requests per operation, so that waiting for results cannot block submits
BUSY_RETRY_S = 1.0


async def _submit(client: AsyncClient, request: Request) -> Response:
    body = await json_bytes(request, BODY_BYTES_MAX, "store large data elsewhere and send a reference to it")
    headers = request.headers.getlist("idempotency-key"), request.headers.get("traceparent", "")
    task = await asyncio.to_thread(submitted_task, body, *headers)  # a large body must not delay the health probes
    (answer,) = await client.submit_tasks([task])
    return responses.submit_response(answer)


async def _status(client: AsyncClient, request: Request) -> Response:
    key, describe = key_of(request.path_params["key"]), parse_flag(request.query_params, "describe")
    return responses.status_response(await client.status(key, describe=describe))


async def _find(client: AsyncClient, request: Request) -> Response:
    describe = parse_flag(request.query_params, "describe")
    if not (unique := request.query_params.get("unique")):
        raise Refused("give the task's idempotency key in the query parameter unique")
    if not (key := await client.find_unique(unique)):
        return responses.error_response("not-found", f"no task has the idempotency key {unique[:100]!r}")
    return responses.status_response(await client.status(key, describe=describe))


async def _search(client: AsyncClient, request: Request) -> Response:
    given = request.query_params
    query, limit = parse_query(given.get("q", ""), datetime.now(UTC)), parse_limit(given.get("limit", "100"))
    page = await anext(client.search(query, cursor=given.get("cursor", ""), limit=limit))
    return responses.search_response(page)


async def _result(client: AsyncClient, request: Request) -> Response:
    """Return the task's result or failure, or its status with 202 if it is unfinished after `wait_s`."""
    key = key_of(request.path_params["key"])
    if wait_s := parse_wait_s(request.query_params.get("wait_s", "0")):
        with suppress(WaitTimeout):
            await client.wait([key], wait_s)
    status = await client.status(key)
    if status.state in responses.FAILURES:
        return responses.failure_response(status)
    if status.state is not TaskState.DONE:
        return responses.status_response(status, 202)
    return await asyncio.to_thread(responses.result_response, key, await client.result(key, TIMEOUT_S))


async def _cancel(client: AsyncClient, request: Request) -> Response:
    key, kill = key_of(request.path_params["key"]), parse_flag(request.query_params, "kill")
    answer, *_ = await client.cancel([key], kill=kill, dependents=parse_flag(request.query_params, "dependents"))
    return responses.cancel_response(answer)


@dataclass(frozen=True, slots=True)
class Operation:
    """One HTTP method of one path.

    Attributes:
        serve: Handles the request.
        call: The name of the equivalent gRPC call. The caller needs the role that this call requires.
        query: The names of the accepted query parameters.
    """

    serve: Callable[[AsyncClient, Request], Awaitable[Response]]
    call: str
    query: tuple[str, ...] = ()


OPERATIONS: Mapping[str, Mapping[str, Operation]] = {
    "/tasks": {"POST": Operation(_submit, "Submit"), "GET": Operation(_find, "FindUnique", ("unique", "describe"))},
    "/search": {"GET": Operation(_search, "Search", ("q", "cursor", "limit"))},
    "/tasks/{key}": {
        "GET": Operation(_status, "Status", ("describe",)),
        "DELETE": Operation(_cancel, "Cancel", ("kill", "dependents")),
    },
    "/tasks/{key}/result": {"GET": Operation(_result, "Wait", ("wait_s",))},
    "/tasks/{key}/log": {"GET": Operation(serve_log, "Log", ("after", "follow"))},
}


class HttpApi:
    """Builds the ASGI application, `app`, whose paths are relative to where it is mounted."""

    def __init__(self, authorizer: RequestAuthorizer, calls: NodeCalls, log_streams: LogStreams) -> None:
        self._authorizer = authorizer
        self._calls = calls
        self._running: dict[Operation, int] = {}
        routes = [Route(path, self._endpoint(methods), methods=list(methods)) for path, methods in OPERATIONS.items()]
        handlers: dict[Any, Any] = dict.fromkeys((HTTPException, QuorateError, Exception), _error)
        self.app = Starlette(routes=[*routes, Route("/openapi.json", _document)], exception_handlers=handlers)
        self.app.state.log_streams = log_streams
        self.app.router.redirect_slashes = False  # the redirect would lose a proxy's path prefix

    def _endpoint(self, methods: Mapping[str, Operation]) -> Callable[[Request], Awaitable[Response]]:
        """Return the endpoint of one path, which authorizes a request and passes it to its method's operation."""

        async def serve(request: Request) -> Response:
            operation = methods["GET" if request.method == "HEAD" else request.method]
            visitor = self._authorizer.authorize(request, needed_role(operation.call), with_cookie=False)
            if unknown := request.query_params.keys() - operation.query:
                known = ", ".join(operation.query) or "none"
                raise Refused(f"unknown query parameter {min(unknown)[:100]!r}: this request takes {known}")
            with self._slot(operation):
                return await operation.serve(await self._calls.client(visitor), request)

        return serve

    @contextmanager
    def _slot(self, operation: Operation) -> Iterator[None]:
        """Count a request while it is served. Raises `Exhausted` if the operation already has `REQUESTS_MAX`."""
        running = self._running.get(operation, 0)
        if running >= REQUESTS_MAX:
            message = f"this node is already serving {running} requests of this kind: retry, or use another node"
            raise Exhausted(message, retry_after_s=BUSY_RETRY_S)
        self._running[operation] = running + 1
        try:
            yield
        finally:
            self._running[operation] -= 1


async def _document(_request: Request) -> Response:
    return responses.json_response(openapi_document())


async def _error(_request: Request, error: Exception) -> Response:
    """Turn an exception into a JSON error response."""
    match error:
        case HTTPException():
            code = next(code for code, one in responses.ERRORS.items() if one.status == error.status_code)
            response = responses.error_response(code, error.detail)
            response.headers.update(error.headers or {})
            return response
        case Exhausted():
            return responses.error_response("resource-exhausted", str(error), retry_after_s=error.retry_after_s)
        case ResultGone() | PayloadError():
            return responses.error_response("result-gone", str(error))
        case Refused():
            return responses.error_response("invalid", str(error))
        case QuorateError():
            return responses.error_response("unavailable", str(error))
    return responses.error_response("internal", f"the node failed with {type(error).__name__}: see its log")
