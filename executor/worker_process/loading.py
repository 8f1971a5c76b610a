"""Loading a source of handlers, in a runner only: one function for each kind."""

from __future__ import annotations

import importlib
import sys
import traceback
from collections.abc import Mapping
from typing import assert_never

from quorate.executor.errors import HandlerError, HandlerLoadError
from quorate.executor.handlers.check_option import load_check
from quorate.executor.handlers.hooks import load_hooks
from quorate.executor.handlers.outer_decorators import RunnableHandlers
from quorate.executor.handlers.registry import RegisteredHandler, qualified_name
from quorate.executor.handlers.source import PATH, Kind, Source


def load(source: Source) -> Mapping[str, RegisteredHandler]:
    """Its handlers by name. Raises HandlerLoadError that says what of it cannot be loaded, and why.

    A kind that needs libraries of its own has its loader in a module of its own, imported in its case.
    """
    match source.kind:
        case Kind.PYTHON:
            return _load_modules(source)
        case Kind.JAVA:
            from quorate.executor.languages.java import load_jars

            return load_jars(source.parts, [option for option, _ in source.options])
        case Kind.NATIVE:
            from quorate.executor.languages.native import load_libraries

            return load_libraries(source.parts)
        case Kind.HTTP:
            from quorate.executor.handlers.http_service import load_services

            return load_services(source.parts)
        case Kind.REMOTE:
            raise HandlerLoadError(f"{source} belongs to remote workers, so a node cannot load it")
        case _:
            assert_never(source.kind)


def _load_modules(source: Source) -> Mapping[str, RegisteredHandler]:
    """Imports the modules and returns what they declared; without modules nothing needs to be declared.

    Raises HandlerLoadError that names the module or the check and the reason, also when a module ends with SystemExit.
    """
    sys.path[:0] = [value for option, value in source.options if option == PATH]
    for module in source.parts:
        try:
            importlib.import_module(module)
        except BaseException as error:
            raise HandlerLoadError(f"handler module {module!r} cannot be loaded: {reason(error)}") from error
    for hook in load_hooks():
        try:
            hook()
        except BaseException as error:
            raise HandlerLoadError(f"handlers cannot be loaded by {qualified_name(hook)}: {reason(error)}") from error
    found = RunnableHandlers()
    if source.parts and not found:
        raise HandlerLoadError(
            f"no handler is declared in {', '.join(source.parts)}; decorate a function with @handler"
        )
    try:
        declared = dict(found)  # a copy, as the module of a check may declare more
    except HandlerError as error:
        raise HandlerLoadError(str(error)) from None
    for name, one in declared.items():
        if one.check is not None:
            load_check(name, one.check)
    return found


def reason(error: BaseException) -> str:
    """Type, message and place of an error in code that is not ours."""
    frames = traceback.extract_tb(error.__traceback__)
    where = f" (at {frames[-1].filename}:{frames[-1].lineno})" if frames else ""
    return f"{type(error).__name__}: {error}{where}"
