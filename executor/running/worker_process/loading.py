"""Loads the handlers of a source into a worker process.

A source's `parts` are Python modules, jars, C libraries or HTTP services, depending on its `kind`.
"""

from __future__ import annotations

import importlib
import os
import sys
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import assert_never

from quorate.executor.errors import HandlerError, HandlerLoadError
from quorate.executor.handlers.check_option import load_check
from quorate.executor.handlers.hooks import load_hooks
from quorate.executor.handlers.outer_decorators import RunnableHandlers
from quorate.executor.handlers.registry import RegisteredHandler, qualified_name
from quorate.executor.handlers.source import AUTHORIZATION_PREFIX, PATH, VARIABLE, Kind, Source


def load(source: Source) -> Mapping[str, RegisteredHandler]:
    """Return the source's handlers by name. Raises `HandlerLoadError`.

    Each loader that needs extra libraries is imported only for its kind of source.
    """
    if source.kind is not Kind.HTTP:  # other handlers and their programs must not inherit the services' credentials
        for name in [name for name in os.environ if name.startswith(AUTHORIZATION_PREFIX)]:
            del os.environ[name]
    match source.kind:
        case Kind.PYTHON:
            return _load_modules(source)
        case Kind.JAVA:
            from quorate.executor.running.languages.java import load_jars

            return load_jars(source.parts, [option for option, _ in source.options])
        case Kind.NATIVE:
            from quorate.executor.running.languages.native import load_libraries

            return load_libraries(source.parts)
        case Kind.HTTP:
            from quorate.executor.handlers.http_service import load_services

            return load_services(source.parts)
        case Kind.REMOTE:
            raise HandlerLoadError(f"{source} belongs to remote workers, so a node cannot load it")
        case _:
            assert_never(source.kind)


def _load_modules(source: Source) -> Mapping[str, RegisteredHandler]:
    """Import the modules and return their handlers.

    Raises `HandlerLoadError` if a module, hook or check cannot be loaded, even if it raises `SystemExit`. It is also an
    error if the source lists modules and none of them declares a handler.
    """
    sys.path[:0] = [value for option, value in source.options if option == PATH]
    os.environ.update(value.partition("=")[::2] for option, value in source.options if option == VARIABLE)
    discard_stale_bytecode()
    for module in source.parts:
        try:
            importlib.import_module(module)
        except BaseException as error:
            raise HandlerLoadError(f"handler module {module!r} cannot be loaded: {reason(error)}") from error
    for hook in load_hooks():  # the modules' `on_modules_loaded` callbacks, which may declare more handlers
        try:
            hook()
        except BaseException as error:
            raise HandlerLoadError(f"handlers cannot be loaded by {qualified_name(hook)}: {reason(error)}") from error
    found = RunnableHandlers()  # a live view of the handlers that are declared in this process
    if source.parts and not found:
        raise HandlerLoadError(
            f"no handler is declared in {', '.join(source.parts)}; decorate a function with @handler"
        )
    try:
        declared = dict(found)  # a copy, because importing a check may declare more handlers
    except HandlerError as error:
        raise HandlerLoadError(str(error)) from None
    for name, handler in declared.items():
        if handler.check is not None:
            load_check(name, handler.check)
    return found


def reason(error: BaseException) -> str:
    """Return the type, message and location of an exception in user code."""
    if isinstance(error, SyntaxError) and error.filename:  # its traceback ends in the import machinery
        return f"{type(error).__name__}: {error.msg} (at {error.filename}:{error.lineno})"
    frames = traceback.extract_tb(error.__traceback__)
    where = f" (at {frames[-1].filename}:{frames[-1].lineno})" if frames else ""
    return f"{type(error).__name__}: {error}{where}"


class _FreshPathFinder:
    """Finds modules as `PathFinder` does, and deletes bytecode that predates its source by less than a second.

    Python validates a `.pyc` file by the source's size and its modification time in whole seconds. After two saves of
    equal size in one second, it would keep running the first one, in every new process, until the file changes again.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target)
        if spec is not None and spec.origin and spec.cached:
            with suppress(OSError):  # no bytecode yet, or a read-only installation
                if 0 < os.stat(spec.origin).st_mtime_ns - os.stat(spec.cached).st_mtime_ns < 1_000_000_000:
                    os.unlink(spec.cached)
        return spec


def discard_stale_bytecode() -> None:
    """Make all later imports of this process check their bytecode."""
    if PathFinder in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _FreshPathFinder())
