"""Maps functions to their handler names, so that a caller can submit a function instead of a name."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple


class DeclaredFunction(NamedTuple):
    """A function that is declared as a handler. `parameters` is its signature as text, like `"to, subject="`."""

    function: Callable[..., Any]
    name: str
    parameters: str | None
    module: str


# Keyed by `id`, because some callables are unhashable. Each entry references its function, so the id is never reused.
_declared: dict[int, DeclaredFunction] = {}


def note_function(function: Callable[..., Any], name: str, parameters: str | None, module: str = "") -> None:
    """Record that `function` is declared as the handler `name`."""
    _declared[id(function)] = DeclaredFunction(function, name, parameters, module)


def declared_function(function: Any) -> DeclaredFunction | None:
    """Return the declaration of `function`, or of a function that it wraps."""
    while function is not None:
        found = _declared.get(id(function))
        if found is not None:
            return found
        function = getattr(function, "__wrapped__", None)
    return None
