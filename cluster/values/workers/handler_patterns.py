"""A worker can subscribe to a whole Celery queue by declaring the *pattern* `*@QUEUE`.

That declaration applies to every handler `TASK@QUEUE` that the worker has not declared by name. The collections here
follow that rule in lookups. Iterating over them yields the patterns themselves.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, TypeVar

ANY_TASK = "*@"

Value = TypeVar("Value")


def pattern_for(handler: object) -> str | None:
    """Return the pattern that a handler's name matches, or None if the name has no queue."""
    return ANY_TASK + handler.partition("@")[2] if isinstance(handler, str) and "@" in handler else None


def queues_in(handlers: Iterable[str]) -> list[str]:
    """Return the queues of the patterns among these names."""
    return sorted(name.removeprefix(ANY_TASK) for name in handlers if name.startswith(ANY_TASK))


class ByHandler(dict[str, Value]):
    """Values by the name or the pattern of a handler."""

    def __missing__(self, handler: str) -> Value:
        if (pattern := pattern_for(handler)) is None or not super().__contains__(pattern):
            raise KeyError(handler)
        return self[pattern]

    def __contains__(self, handler: object) -> bool:
        return super().__contains__(handler) or super().__contains__(pattern_for(handler))

    def get(self, handler: str, default: Any = None, /) -> Any:
        return self[handler] if handler in self else default  # noqa: SIM401


class HandlerNames(frozenset[str]):
    """Names and patterns of handlers."""

    def __contains__(self, handler: object) -> bool:
        return super().__contains__(handler) or super().__contains__(pattern_for(handler))
