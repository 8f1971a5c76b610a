"""The live parts of the page: each is put together every other second while somebody looks at it, once for all who do (shell).

A part that costs more comes less often, so that a page of fifty nodes takes no more of this node than one of three. A reader that is slow
misses states in between and gets the newest.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from quorate.cluster.values.errors import QuorateError
from quorate.cluster.web.page_access import Visitor
from quorate.cluster.web.snapshots import Json
from quorate.consensus import ConsensusError
from quorate.executor.errors import ExecutorError

COST_SHARE = 0.02  # of a core, for one part
SILENCE_S = 15.0  # then a comment is sent, or nobody would notice a reader that is gone
READERS_MAX = 100

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """`make`: it, for a visitor who may read."""

    make: Callable[[Visitor], Awaitable[Json]]
    every_s: float = 2.0


class _Feed:
    """`newest` is replaced, and `has_news` with it."""

    def __init__(self) -> None:
        self.readers = 0
        self.newest = ""
        self.has_news = asyncio.Event()
        self.is_wanted = asyncio.Event()  # sooner than it would come
        self.task: asyncio.Task[None] | None = None

    def tell(self, text: str) -> None:
        self.newest = text
        self.has_news.set()
        self.has_news = asyncio.Event()


class Feeds:
    """`parts`: by name. For one event loop."""

    def __init__(self, parts: Mapping[str, Part]) -> None:
        self._parts = parts
        self._is_closed = False
        self._feeds: dict[str, _Feed] = {}
        self._readers = 0

    @property
    def is_full(self) -> bool:
        """Each reader holds a connection."""
        return self._readers >= READERS_MAX

    def knows(self, names: Sequence[str]) -> bool:
        return bool(names) and set(names) <= self._parts.keys()

    def refresh(self) -> None:
        """Something was changed on the page: whoever did it looks for it there."""
        for feed in self._feeds.values():
            feed.is_wanted.set()

    def close(self) -> None:
        """All streams end."""
        self._is_closed = True
        for feed in self._feeds.values():
            feed.tell(feed.newest)

    async def stream(self, names: Sequence[str], visitor: Visitor) -> AsyncIterator[str]:
        """Server-sent events, named by their part, until the reader is gone."""
        self._readers += 1
        feeds = {name: self._join(name, visitor) for name in names}
        try:
            sent: dict[str, str] = {}
            while not self._is_closed:
                coming = [feed.has_news for feed in feeds.values()]
                for name, feed in feeds.items():
                    if feed.newest and feed.newest is not sent.get(name):
                        sent[name] = feed.newest
                        yield f"event: {name}\ndata: {feed.newest}\n\n"
                news = [asyncio.create_task(one.wait()) for one in coming]
                try:
                    done, _ = await asyncio.wait(news, timeout=SILENCE_S, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    for waiting in news:
                        waiting.cancel()
                if not done:
                    yield ": still here\n\n"
        finally:
            self._readers -= 1
            for name, feed in feeds.items():
                self._leave(name, feed)

    def _join(self, name: str, visitor: Visitor) -> _Feed:
        feed = self._feeds.setdefault(name, _Feed())
        feed.readers += 1
        if feed.task is None:
            feed.task = asyncio.create_task(self._go_on(feed, self._parts[name], visitor), name=f"feed-{name}")
        return feed

    def _leave(self, name: str, feed: _Feed) -> None:
        feed.readers -= 1
        if not feed.readers:
            assert feed.task is not None, "it has had a reader"
            feed.task.cancel()
            self._feeds.pop(name, None)

    async def _go_on(self, feed: _Feed, part: Part, visitor: Visitor) -> None:
        while True:
            began_s = time.thread_time()
            try:
                told = await part.make(visitor)
            except (QuorateError, ConsensusError, ExecutorError) as error:
                told = {"error": str(error)}
            except Exception as error:  # our own fault: it is traced in the log, and the page goes on
                _log.exception("page_part_failed")
                told = {"error": f"could not load this part of the page: {type(error).__name__}"}
            feed.tell(json.dumps({"at_ms": int(time.time() * 1000), **told}))
            feed.is_wanted.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(max(part.every_s, (time.thread_time() - began_s) / COST_SHARE)):
                    await feed.is_wanted.wait()
