"""Streams the live data of the web UI to browsers, as server-sent events.

A *part* is one section of that data, such as the cluster summary. A *reader* is one browser connection, and a `Visitor`
holds its credentials. A part is built once for all its readers, and only while it has any. An expensive part is built
less often, so that a cluster of fifty nodes costs this node no more than a cluster of three. A slow reader skips
intermediate states and gets the newest.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.web.page_access import Visitor
from quorate.cluster.web.snapshots import Json
from quorate.consensus import ConsensusError
from quorate.executor import ExecutorError

CPU_SHARE = 0.02  # the share of a core that one part may use
KEEPALIVE_S = 15.0  # keepalive interval; without it, a disconnected reader would go unnoticed
READERS_MAX = 100

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """One live part of the page. `make` builds its data, using the credentials of a visitor with read access."""

    make: Callable[[Visitor], Awaitable[Json]]
    every_s: float = 2.0


class _Feed:
    """The newest state of one part. Each update sets the event `updated`, then creates a new one for the next."""

    def __init__(self) -> None:
        self.readers = 0
        self.newest = ""
        self.updated = asyncio.Event()
        self.refresh_requested = asyncio.Event()  # set to request an early update
        self.task: asyncio.Task[None] | None = None

    def publish(self, text: str) -> None:
        self.newest = text
        self.updated.set()
        self.updated = asyncio.Event()


class Feeds:
    """The feeds of the named `parts`. Use it from one event loop only."""

    def __init__(self, parts: Mapping[str, Part]) -> None:
        self._parts = parts
        self._is_closed = False
        self._feeds: dict[str, _Feed] = {}
        self._readers = 0

    @property
    def is_full(self) -> bool:
        """Whether the limit on readers is reached. Each reader holds a connection."""
        return self._readers >= READERS_MAX

    def has_parts(self, names: Sequence[str]) -> bool:
        return bool(names) and set(names) <= self._parts.keys()

    def refresh(self) -> None:
        """Update all feeds now, so that a visitor sees the effect of an action."""
        for feed in self._feeds.values():
            feed.refresh_requested.set()

    def close(self) -> None:
        """End all streams."""
        self._is_closed = True
        for feed in self._feeds.values():
            feed.publish(feed.newest)  # wakes the streams, which then see `_is_closed`

    async def stream(self, names: Sequence[str], visitor: Visitor) -> AsyncIterator[str]:
        """Yield server-sent events, each named after its part, until the reader disconnects."""
        self._readers += 1
        feeds = {name: self._subscribe(name, visitor) for name in dict.fromkeys(names)}
        try:
            sent: dict[str, str] = {}
            while not self._is_closed:
                # Take the events before yielding, so that an update during a slow send is not missed.
                update_events = [feed.updated for feed in feeds.values()]
                for name, feed in feeds.items():
                    if feed.newest and feed.newest is not sent.get(name):
                        sent[name] = feed.newest
                        yield f"event: {name}\ndata: {feed.newest}\n\n"
                waiters = [asyncio.create_task(event.wait()) for event in update_events]
                try:
                    done, _ = await asyncio.wait(waiters, timeout=KEEPALIVE_S, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    for waiter in waiters:
                        waiter.cancel()
                if not done:
                    yield ": still here\n\n"
        finally:
            self._readers -= 1
            for name, feed in feeds.items():
                self._unsubscribe(name, feed)

    def _subscribe(self, name: str, visitor: Visitor) -> _Feed:
        feed = self._feeds.setdefault(name, _Feed())
        feed.readers += 1
        if feed.task is None:
            feed.task = asyncio.create_task(self._update_loop(feed, self._parts[name], visitor), name=f"feed-{name}")
        return feed

    def _unsubscribe(self, name: str, feed: _Feed) -> None:
        feed.readers -= 1
        if not feed.readers:
            assert feed.task is not None, "it has had a reader"
            feed.task.cancel()
            self._feeds.pop(name, None)

    async def _update_loop(self, feed: _Feed, part: Part, visitor: Visitor) -> None:
        """Rebuild and publish a part until the task is cancelled. `visitor` is the part's first reader."""
        while True:
            feed.refresh_requested.clear()  # before the build, so that a request during it causes another one
            cpu_before_s = time.thread_time()
            try:
                data = await part.make(visitor)
            except (QuorateError, ConsensusError, ExecutorError) as error:
                data = {"error": str(error)}
            except Exception as error:  # a bug: log it and keep the page working
                _log.exception("page_part_failed")
                data = {"error": f"could not load this part of the page: {type(error).__name__}"}
            feed.publish(json.dumps({"at_ms": wall_clock_ms(), **data}))
            cpu_used_s = time.thread_time() - cpu_before_s
            with suppress(TimeoutError):
                async with asyncio.timeout(max(part.every_s, cpu_used_s / CPU_SHARE)):
                    await feed.refresh_requested.wait()
