"""Which functions of this process are handlers, so that a function can be submitted in the place of its name."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple


class DeclaredFunction(NamedTuple):
    """`parameters`: as `parameters.py` writes them."""

    function: Callable[..., Any]
    name: str
    parameters: str | None
    module: str


_declared: dict[int, DeclaredFunction] = {}  # by id of the function, as some cannot be hashed; it is kept, so its id is


def note_function(function: Callable[..., Any], name: str, parameters: str | None, module: str = "") -> None:
    _declared[id(function)] = DeclaredFunction(function, name, parameters, module)


def declared_function(function: Any) -> DeclaredFunction | None:
    """Of this function, or of one that it wraps."""
    while function is not None:
        found = _declared.get(id(function))
        if found is not None:
            return found
        function = getattr(function, "__wrapped__", None)
    return None
