"""Imports functions that were passed to `Executor.submit` rather than loaded as handlers, by their `module:qualname`.

The node *announces* each function once, by sending the worker its name and location. The import happens at the first
task, so a broken module fails only the tasks that need it. A function in the submitter's `__main__` script is loaded by
executing that file once under another module name, so its `if __name__ == "__main__"` block does not run.
"""

from __future__ import annotations

import importlib
import importlib.util
import inspect
import sys
import threading
from types import ModuleType

from quorate.executor.errors import HandlerLoadError, TaskCancelled, TimeLimitExceeded
from quorate.executor.handlers.declaration import NAME_CHARS_MAX, Handler
from quorate.executor.handlers.registry import RegisteredHandler, qualified_name, registered
from quorate.executor.running.submission import SCRIPT_MODULE
from quorate.executor.running.worker_process.loading import reason
from quorate.executor.values.annotations import signature_of

# Like the import lock, this keeps threads from seeing a partly executed script.
_loading = threading.RLock()


class SubmittedFunctions:
    """The announced functions, by name."""

    def __init__(self) -> None:
        self._locations: dict[str, tuple[str, str | None]] = {}

    def announce(self, name: str, module: str, file: str | None) -> None:
        """Record where to find a function. `file` is set only if it is in the submitter's main script."""
        self._locations[name] = (module, file)

    def find(self, name: str) -> RegisteredHandler | None:
        """Import the function, or return `None` if it was not announced. Raises `HandlerLoadError`."""
        if name not in self._locations:
            return None
        module_name, file = self._locations[name]
        try:
            target: object = importlib.import_module(module_name) if file is None else _load_script(module_name, file)
            for part in name.rpartition(":")[2].split("."):
                target = getattr(target, part)
        except (TimeLimitExceeded, TaskCancelled):
            raise
        except BaseException as error:
            source = module_name if file is None else file
            raise HandlerLoadError(f"function {name!r} cannot be imported from {source}: {reason(error)}") from error
        if not callable(target):
            raise HandlerLoadError(f"{name!r} is a {type(target).__name__} and cannot be called")
        # If the function also has `@handler`, it keeps some of the options declared there.
        matches = (each for each in registered().values() if qualified_name(each.function) == qualified_name(target))
        declared = next(matches, None)
        try:
            signature = signature_of(target)
        except (ValueError, TypeError):
            signature = None
        return RegisteredHandler(
            declaration=Handler(
                name=name[:NAME_CHARS_MAX],
                timeout_s=None if declared is None else declared.declaration.timeout_s,
                batch=None if declared is None else declared.declaration.batch,
                is_async=inspect.iscoroutinefunction(target),
            ),
            function=target,
            signature=signature,
            is_declared=False,
            converts_all=declared is not None and declared.converts_all,
        )


def _load_script(module_name: str, file: str) -> ModuleType:
    """Return the script as a module, executing it only if it is not loaded yet."""
    with _loading:
        known = sys.modules.get(SCRIPT_MODULE)
        return known if known is not None and known.__file__ == file else _execute(module_name, file)


def _execute(module_name: str, file: str) -> ModuleType:
    spec = importlib.util.spec_from_file_location(SCRIPT_MODULE, file)
    if spec is None or spec.loader is None:
        raise ImportError(f"the file {file} of module {module_name} is not Python source code")
    module = importlib.util.module_from_spec(spec)
    sys.modules[SCRIPT_MODULE] = module
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[SCRIPT_MODULE]
        raise
    return module
