"""The base class that the operator methods of `Client` share: default deadlines and pagination.

Operator methods inspect and administer a cluster. Each call is written as steps. The asyncio client runs the same
steps.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import TypeVar

from quorate.cluster.client.conversation import Steps
from quorate.cluster.client.operator_conversation import OperatorConversation

Value = TypeVar("Value")
Page = TypeVar("Page")
Cursor = TypeVar("Cursor", str, int)


class BlockingCalls(ABC):
    """`Client` provides `_conversation`, which describes each call as steps, and `_run`, which executes them."""

    _conversation: OperatorConversation
    _timeout_s: float

    @abstractmethod
    def _run(self, steps: Steps[Value]) -> Value: ...

    def _or_default(self, timeout_s: float | None) -> float:
        return self._timeout_s if timeout_s is None else timeout_s

    def _pages(
        self, request_page: Callable[[Cursor], Steps[Page]], first: Cursor, next_cursor: Callable[[Page], Cursor]
    ) -> Iterator[Page]:
        """Yield pages, starting at `first`, until `next_cursor` returns an empty cursor."""
        cursor = first
        while True:
            page = self._run(request_page(cursor))
            yield page
            cursor = next_cursor(page)
            if not cursor:
                return
