"""Applies the decorators that are written above `@handler`.

`@handler` registers the function that it is given, so it cannot see a decorator above it. Once the module is loaded,
the function's name is bound to the outermost wrapper, which is what a direct call runs. Tasks run the same wrapper.
"""

from __future__ import annotations

import contextlib
import inspect
import sys
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.hidden_arguments import hidden_arguments
from quorate.executor.handlers.parameters import describe_parameters
from quorate.executor.handlers.registry import RegisteredHandler, qualified_name, registered
from quorate.executor.handlers.return_values import returns_none

LAYERS_MAX = 8  # of wrappers, and of the helper functions inside them
_secret_types: dict[str, tuple[RegisteredHandler, RegisteredHandler]] = {}  # caches `_with_secret_types`, by name


class RunnableHandlers(Mapping[str, RegisteredHandler]):
    """A live view of the handlers declared in this process, each with all its decorators.

    Looking up a handler raises `HandlerError` if the decorator above it cannot be applied.
    """

    def __getitem__(self, name: str) -> RegisteredHandler:
        return _with_outer_decorators(_with_secret_types(registered()[name]))

    def __iter__(self) -> Iterator[str]:
        return iter(registered())

    def __len__(self) -> int:
        return len(registered())


def _with_secret_types(declared: RegisteredHandler) -> RegisteredHandler:
    """Return the handler with the arguments hidden whose annotations have a secret type."""
    if declared.signature is None:
        return declared
    declaration = declared.declaration
    if _secret_types.get(declaration.name, (None,))[0] is not declared:
        hidden = hidden_arguments(declaration.name, declared.function, declaration.hidden)
        is_same = hidden == declaration.hidden
        _secret_types[declaration.name] = (
            declared,
            declared if is_same else replace(declared, declaration=replace(declaration, hidden=hidden)),
        )
    return _secret_types[declaration.name][1]


def _with_outer_decorators(declared: RegisteredHandler) -> RegisteredHandler:
    """Return the handler with its function replaced by the outermost wrapper, if it has one."""
    inner = declared.function
    outer = _bound_to_name_of(inner)
    if outer is inner or not callable(outer) or not _wraps(outer, inner):
        return declared
    if any(other.function is outer for other in registered().values()):
        return declared  # the wrapper is a handler of its own
    if not (inspect.isroutine(outer) or hasattr(outer, "__wrapped__")):
        raise HandlerError(
            f"handler {declared.declaration.name!r}: the decorator above @handler replaces {qualified_name(inner)} "
            f"with a {type(outer).__name__} object, and tasks would bypass it; put @handler first, or declare a "
            "separate function as the handler"
        )
    # The wrapper may have another signature. A batch handler keeps the parameters with which it was declared.
    parameters = describe_parameters(outer) if declared.declaration.batch is None else declared.declaration.parameters
    declaration = replace(
        declared.declaration,
        is_async=inspect.iscoroutinefunction(outer),
        parameters=parameters,
        returns_none=returns_none(outer, declared.signature),
    )
    return replace(declared, function=outer, declaration=declaration)


def _bound_to_name_of(function: object) -> object:
    """Return the object that the function's qualified name now refers to in its module, or `None`."""
    found: object = sys.modules.get(getattr(function, "__module__", None) or "")
    for part in getattr(function, "__qualname__", "").split("."):
        found = getattr(found, part, None)
    return found


def _wraps(outer: object, inner: object) -> bool:
    """Return whether `outer` refers to `inner`, directly or through other functions (a breadth-first search)."""
    layer, seen = [outer], {id(outer)}
    for _ in range(LAYERS_MAX):
        referenced = {id(each): each for one in layer for each in _referenced_by(one) if callable(each)}
        if id(inner) in referenced:
            return True
        layer = [each for each_id, each in referenced.items() if each_id not in seen and not inspect.isclass(each)]
        seen |= referenced.keys()
    return False


def _referenced_by(wrapper: Any) -> Iterator[object]:
    """Yield the objects that a wrapper may call. Not every decorator uses `functools.wraps`."""
    if hasattr(wrapper, "__wrapped__"):
        yield wrapper.__wrapped__
    elif inspect.isfunction(wrapper):
        for cell in wrapper.__closure__ or ():
            with contextlib.suppress(ValueError):  # an empty cell
                yield cell.cell_contents
    else:
        yield from getattr(wrapper, "__dict__", {}).values()
