"""Maps functions to their handler names, so that a caller can submit a function instead of a name."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from quorate.executor.handlers.declaration import Handler


class DeclaredFunction(NamedTuple):
    """A function that is declared as a handler. `parameters` is its signature as text, like `"to, subject="`."""

    function: Callable[..., Any]
    name: str
    parameters: str | None
    module: str
    is_batch: bool


# Keyed by `id`, because some callables are unhashable. Each entry references its function, so the id is never reused.
_declared: dict[int, DeclaredFunction] = {}
_by_name: dict[str, DeclaredFunction] = {}


def note_handler(function: Callable[..., Any], declaration: Handler) -> None:
    """Record that workers call `function` for the handler of `declaration`."""
    name, is_batch = declaration.name, declaration.batch is not None
    declared = DeclaredFunction(function, name, declaration.parameters, declaration.module, is_batch)
    _declared[id(function)] = _by_name[name] = declared


def named_function(name: str) -> DeclaredFunction | None:
    """Return the declaration of the handler `name`, if it is declared in this process."""
    return _by_name.get(name)


def declared_function(function: Any) -> DeclaredFunction | None:
    """Return the declaration of `function`, or of a function that it wraps."""
    while function is not None:
        found = _declared.get(id(function))
        if found is not None:
            return found
        function = getattr(function, "__wrapped__", None)
    return None
