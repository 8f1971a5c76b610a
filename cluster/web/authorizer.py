"""Authenticates and authorizes HTTP requests and reads their bodies, for the web UI and the HTTP API."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request

from quorate.cluster.node.node import Node
from quorate.cluster.values.configuration.api_roles import Role
from quorate.cluster.web.page_access import PageAccess, Refusal, Visitor

BODY_S = 30.0  # timeout for receiving a request body


class RequestAuthorizer:
    """Applies `access` to requests, and refuses all of them until the node has started."""

    def __init__(self, node: Node, access: PageAccess) -> None:
        self._node = node
        self._access = access

    def authorize(self, request: Request, needed: Role = Role.READ, *, with_cookie: bool = True) -> Visitor:
        """Return the sender of a request that needs the role `needed`. Raises `HTTPException`."""
        headers: Mapping[str, str] = request.headers
        if not with_cookie:
            headers = {name: value for name, value in headers.items() if name != "cookie"}
        address = "" if request.client is None else request.client.host
        visitor = _admitted(self._access.admit(headers, address, needed, request.scope["http_version"]))
        if not self._node.has_started:
            raise HTTPException(503, self._node.why_not_ready() or "it is starting")
        return visitor

    def log_in(self, token: str) -> Visitor:
        """Return the visitor who has this token. Raises `HTTPException`."""
        return _admitted(self._access.authenticate(token))


def _admitted(decision: Visitor | Refusal) -> Visitor:
    if isinstance(decision, Refusal):
        raise HTTPException(decision.status, decision.why)
    return decision


async def json_bytes(request: Request, bytes_max: int, if_too_large: str) -> bytes:
    """Return a request's JSON body, unparsed. Raises `HTTPException`, with the advice `if_too_large` for status 413.

    Requiring the JSON content type forces a CORS preflight on cross-origin requests, which no route permits.
    """
    if request.headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
        raise HTTPException(415, "the Content-Type must be application/json")
    data = bytearray()
    try:
        async with asyncio.timeout(BODY_S):
            async for part in request.stream():
                data += part
                if len(data) > bytes_max:
                    raise HTTPException(413, f"the request exceeds {bytes_max:,} bytes: {if_too_large}")
    except (TimeoutError, ClientDisconnect):
        raise HTTPException(408, f"the request body did not arrive within {BODY_S:g} s") from None
    return bytes(data)
