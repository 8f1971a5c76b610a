"""The result of the asyncio calls that retry or discard dead tasks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Generator
from typing import Any

from quorate.cluster.values.views import SettledPage


class Settling(AsyncIterator[SettledPage]):
    """Await it for all pages, or iterate over it for one at a time.

    It holds a coroutine, so Python warns if the caller does neither, as for any other asyncio call.
    """

    def __init__(self, pages: AsyncIterator[SettledPage]) -> None:
        async def settle_dead() -> list[SettledPage]:
            return [page async for page in pages]

        self._pages = pages
        self._all_pages = settle_dead()

    def __await__(self) -> Generator[Any, None, list[SettledPage]]:
        return self._all_pages.__await__()

    async def __anext__(self) -> SettledPage:
        self._all_pages.close()
        return await anext(self._pages)
