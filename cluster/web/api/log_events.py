"""Streams a task's log as server-sent events, for the HTTP API and for the task's page in the web UI.

An event's ID is its entry's cursor, so a client can resume on any node. The data is one line of ASCII JSON, so no text
of a task can end an event or start another.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.values.errors import Exhausted, QuorateError
from quorate.cluster.values.views import LogPage
from quorate.cluster.values.views.task_logs import entry_fields
from quorate.cluster.web.api.requests import parse_flag
from quorate.cluster.web.api.responses import json_line
from quorate.cluster.web.lists import key_of

STREAMS_MAX = 1000
BUSY_RETRY_S = 1.0
RECONNECT_MS = 1000
COMPLETE = "complete"  # the name and the ID of the last event
UNBUFFERED = {"X-Accel-Buffering": "no"}  # otherwise nginx holds a stream back until its buffer is full


class LogStreams:
    """The open streams of one web server. Use it only in the event loop."""

    def __init__(self) -> None:
        self._open = 0
        self._is_closed = False
        self._requests: set[asyncio.Future[LogPage | None]] = set()

    def close(self) -> None:
        """End all streams, so that their clients resume on another node."""
        self._is_closed = True
        for request in self._requests:
            request.cancel()

    async def respond(self, client: AsyncClient, request: Request) -> Response:
        """Start a stream. The first page is read beforehand, so that its failure becomes the response's status."""
        key, query = key_of(request.path_params["key"]), request.query_params
        after = request.headers.get("last-event-id") or query.get("after", "")
        follow = parse_flag(query, "follow", default="true") and request.method != "HEAD"
        if after == COMPLETE:
            return Response(status_code=204)  # a browser reconnects after any other end of a stream
        if self._open >= STREAMS_MAX:
            message = f"this node is already streaming {self._open} logs: retry, or use another node"
            raise Exhausted(message, retry_after_s=BUSY_RETRY_S)
        pages = client.log_pages(key, after=after, follow=follow)
        events = self._events(await anext(pages), pages)
        return StreamingResponse(events, headers=UNBUFFERED, media_type="text/event-stream")

    async def _events(self, page: LogPage | None, pages: AsyncIterator[LogPage]) -> AsyncIterator[str]:
        self._open += 1
        try:
            yield f"retry: {RECONNECT_MS}\n\n"
            note = ""
            while page is not None:
                yield _events_of(page, is_note_new=page.note != note)
                note, page = page.note, await self._next(pages)
        except QuorateError as error:
            yield _event("note", {"note": f"the log cannot be read at the moment: {error}"})
        finally:
            self._open -= 1

    async def _next(self, pages: AsyncIterator[LogPage]) -> LogPage | None:
        """Return the next page, or None after the last one or once the server is stopping."""
        if self._is_closed:
            return None
        request = asyncio.ensure_future(anext(pages, None))
        self._requests.add(request)
        try:
            await asyncio.wait([request])
            return None if request.cancelled() else request.result()
        finally:
            self._requests.discard(request)
            request.cancel()  # if the client has disconnected


async def serve_log(client: AsyncClient, request: Request) -> Response:
    """Serve the HTTP API's operation, with the streams in the application's state."""
    streams: LogStreams = request.app.state.log_streams
    return await streams.respond(client, request)


def _events_of(page: LogPage, *, is_note_new: bool) -> str:
    """Return a page's events. An empty page becomes a comment, which keeps proxies from closing the connection."""
    events = [_event((fields := entry_fields(each))["kind"], fields, each.cursor) for each in page.entries]
    if page.is_complete:
        events.append(_event(COMPLETE, {"note": page.note}, COMPLETE))
    elif is_note_new:
        events.append(_event("note", {"note": page.note}))
    return "".join(events) or ":\n\n"


def _event(name: str, data: dict[str, object], event_id: str = "") -> str:
    id_line = f"id: {event_id}\n" if event_id else ""
    return f"event: {name}\n{id_line}data: {json_line(data)}\n\n"
