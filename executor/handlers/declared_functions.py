"""Maps functions to their handler names, so that a caller can submit a function instead of a name."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple


class DeclaredFunction(NamedTuple):
    """A function that is declared as a handler. `parameters` has the format of `parameters.py`."""

    function: Callable[..., Any]
    name: str
    parameters: str | None
    module: str


_declared: dict[int, DeclaredFunction] = {}  # by id, as some callables are unhashable; each entry keeps its id alive


def note_function(function: Callable[..., Any], name: str, parameters: str | None, module: str = "") -> None:
    _declared[id(function)] = DeclaredFunction(function, name, parameters, module)


def declared_function(function: Any) -> DeclaredFunction | None:
    """Return the declaration of `function`, or of a function that it wraps."""
    while function is not None:
        found = _declared.get(id(function))
        if found is not None:
            return found
        function = getattr(function, "__wrapped__", None)
    return None
