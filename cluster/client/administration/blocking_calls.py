"""The base class that the operator methods of `Client` share.

Operator methods inspect and administer a cluster. Each call is written as steps. The asyncio client runs the same
steps.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from quorate.cluster.client.client_state import ClientState
from quorate.cluster.client.conversation import Steps

Value = TypeVar("Value")
Page = TypeVar("Page")


class BlockingCalls(ClientState):
    """`Client` provides `_run`, which executes the steps of a call."""

    @abstractmethod
    def _run(self, steps: Steps[Value]) -> Value: ...

    def _pages(
        self, request_page: Callable[[Any], Steps[Page]], cursor: str | int = "", field: str = "cursor"
    ) -> Iterator[Page]:
        """Yield pages, starting at `cursor`, until the `field` of a page has no next cursor."""
        while True:
            page = self._run(request_page(cursor))
            yield page
            if not (cursor := getattr(page, field)):
                return
