"""The routes of a node's HTTP server.

| Path | Purpose |
|---|---|
| /livez, /readyz | Liveness and readiness probes, which contact no other node |
| /metrics | Prometheus metrics |
| /, /page/ | The static files of the web UI, which contain no cluster data |
| /live, /list/NAME, /log/KEY, /act, /session | The web UI's data, actions and login |
| /api/v1/ | The HTTP API, in `api/` |
"""

from __future__ import annotations

import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from starlette.applications import Starlette
from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from quorate.cluster.client.submitting.json_tasks import parse_json
from quorate.cluster.node.node import Node
from quorate.cluster.values.configuration.api_roles import Role
from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.timings import DEFAULT_TIMINGS, Timings
from quorate.cluster.web.actions import ACTIONS, Messages, parameters_for_log
from quorate.cluster.web.api.log_events import UNBUFFERED, LogStreams
from quorate.cluster.web.api.routes import HttpApi
from quorate.cluster.web.authorizer import RequestAuthorizer, json_bytes
from quorate.cluster.web.feeds import Feeds
from quorate.cluster.web.lists import LISTS
from quorate.cluster.web.live_parts import live_parts
from quorate.cluster.web.metrics import NodeMetrics
from quorate.cluster.web.node_calls import NodeCalls
from quorate.cluster.web.page_access import COOKIE, PageAccess, Visitor, is_https
from quorate.consensus import ConsensusError
from quorate.executor import ExecutorError

FILES = Path(__file__).parent / "page"
BODY_BYTES_MAX = 1_000_000  # per action; enough for the IDs of all tasks that can be selected on one page
HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-cache",
}

_log = logging.getLogger(__name__)

Endpoint = Callable[[Request, Visitor], Awaitable[Response]]


class WebApp:
    """Builds the ASGI application, `app`. Until the node has started, it serves only probes and static files."""

    def __init__(
        self, settings: NodeSettings, node: Node, access: PageAccess, timings: Timings = DEFAULT_TIMINGS
    ) -> None:
        self._node = node
        self._authorizer = RequestAuthorizer(node, access)
        self._metrics = NodeMetrics(node, timings)
        self._calls = NodeCalls(settings, node)
        self._feeds = Feeds(live_parts(self._calls))
        self._log_streams = LogStreams()
        routes = [
            Route("/livez", _liveness),
            Route("/readyz", self._readiness),
            Route("/metrics", self._serve_metrics),
            Route("/", _index),
            Mount("/page", StaticFiles(directory=FILES)),
            Route("/session", self._session, methods=["GET", "POST", "DELETE"]),
            Route("/live", self._with_visitor(self._live)),
            Route("/list/{name}", self._with_visitor(self._list)),
            Route("/log/{key}", self._with_visitor(self._task_log)),
            Route("/act", self._act, methods=["POST"]),
            Mount("/api/v1", HttpApi(self._authorizer, self._calls, self._log_streams).app),
        ]
        handlers: dict[Any, Any] = {HTTPException: _http_error}
        handlers |= dict.fromkeys((QuorateError, ConsensusError, ExecutorError), _cluster_error)
        self.app: ASGIApp = _WithHeaders(Starlette(routes=routes, exception_handlers=handlers))

    async def _readiness(self, _request: Request) -> Response:
        why = self._node.why_not_ready()
        return PlainTextResponse(f"{why or 'ok'}\n", 503 if why else 200)

    def close(self) -> None:
        """End all open streams. Call this in the event loop."""
        self._feeds.close()
        self._log_streams.close()

    def _serve_metrics(self, request: Request) -> Response:
        """Serve the metrics. This waits for the node's threads, so it is not async and runs in a worker thread."""
        self._authorizer.authorize(request)
        text, content_type = self._metrics.text(request.headers.get("accept", ""))
        return Response(text, media_type=content_type)

    async def _session(self, request: Request) -> Response:
        """Describe the visitor (GET), log in by storing a token in a cookie (POST), or log out (DELETE).

        The cookie has no path, so the browser limits it to the UI's own prefix, which only the browser knows.
        """
        is_secure = is_https(request.scope["scheme"], request.headers)
        cookie: dict[str, Any] = {"path": None, "httponly": True, "samesite": "strict", "secure": is_secure}
        if request.method == "DELETE":
            response = Response(status_code=204)
            response.delete_cookie(COOKIE, **cookie)
            return response
        if request.method == "POST":
            visitor = self._authorizer.log_in(str((await _body(request)).get("token", "")).strip())
            response = JSONResponse(_session_json(visitor))
            response.set_cookie(COOKIE, visitor.token, **cookie)
            return response
        return JSONResponse(_session_json(self._authorizer.authorize(request)))

    def _with_visitor(self, endpoint: Endpoint) -> Callable[[Request], Awaitable[Response]]:
        """Wrap an endpoint so that it requires read access and receives the authenticated user, the `Visitor`."""

        async def admitted(request: Request) -> Response:
            return await endpoint(request, self._authorizer.authorize(request))

        return admitted

    async def _live(self, request: Request, visitor: Visitor) -> Response:
        """Stream updates of the page sections that `parts` names, as server-sent events."""
        names = request.query_params.get("parts", "").split(",")
        if not self._feeds.has_parts(names):
            raise HTTPException(404, "unknown name in the parts parameter")
        if self._feeds.is_full:
            raise HTTPException(503, "too many browsers are connected to this node: use another node")
        return StreamingResponse(self._feeds.stream(names, visitor), headers=UNBUFFERED, media_type="text/event-stream")

    async def _list(self, request: Request, visitor: Visitor) -> Response:
        """Answer one of the queries in `LISTS`, such as the dead tasks."""
        query = LISTS.get(request.path_params["name"])
        if query is None:
            raise HTTPException(404, "unknown list")
        return JSONResponse(await query(await self._calls.client(visitor), request.query_params))

    async def _task_log(self, request: Request, visitor: Visitor) -> Response:
        """Stream a task's log like the HTTP API, which does not accept the web UI's cookie."""
        return await self._log_streams.respond(await self._calls.client(visitor), request)

    async def _act(self, request: Request) -> Response:
        """Run an operator's action, such as a cancel, and stream its progress, because it may cover a million tasks.

        Each line is a JSON object with a progress message in "told", or with an "error".
        """
        visitor = self._authorizer.authorize(request, Role.OPERATE)
        params = await _body(request)
        act = ACTIONS.get(str(params.get("act")))
        if act is None:
            raise HTTPException(404, "unknown action")
        _log.info("page_act act=%s who=%s on=%s", params["act"], visitor.name, parameters_for_log(params))
        messages = act(await self._calls.client(visitor), params, visitor.name)
        return StreamingResponse(self._stream_progress(messages), headers=UNBUFFERED, media_type="application/x-ndjson")

    async def _stream_progress(self, messages: Messages) -> AsyncIterator[str]:
        """Yield the action's messages as JSON lines, then refresh the live data so that its effect is visible."""
        try:
            async for message in messages:
                yield json.dumps({"told": message}) + "\n"
        except QuorateError as error:
            yield json.dumps({"error": str(error)}) + "\n"
        finally:
            self._calls.clear_cache()
            self._feeds.refresh()


def _session_json(visitor: Visitor) -> dict[str, Any]:
    return {"name": visitor.name, "may_act": visitor.may_act, "has_token": bool(visitor.token)}


async def _liveness(_request: Request) -> Response:
    return PlainTextResponse("ok\n")


async def _index(_request: Request) -> Response:
    return FileResponse(FILES / "index.html")


async def _body(request: Request) -> dict[str, Any]:
    data = await json_bytes(request, BODY_BYTES_MAX, "select fewer tasks")
    try:
        found = parse_json(data, "the request body")
    except Refused as error:
        raise HTTPException(400, str(error)) from None
    if not isinstance(found, dict):
        raise HTTPException(400, "the request body must be a JSON object")
    return found


async def _http_error(_request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException), "registered for it alone"
    return PlainTextResponse(f"{error.detail}\n", error.status_code, error.headers)


async def _cluster_error(_request: Request, error: Exception) -> Response:
    return PlainTextResponse(f"{error}\n", 503)


class _WithHeaders:
    """Middleware that adds the security headers in `HEADERS` to every response."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(HEADERS)
            await send(message)

        await self._app(scope, receive, with_headers)
