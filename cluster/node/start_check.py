"""Finds what would keep a node from starting, without joining the cluster or touching its data.

It runs the steps of `Node.start` that depend on the operator's files. Handler modules are therefore imported in worker
processes, and their start hooks and `setup` functions run, but no task does.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from quorate.cluster.node.handlers.handlers import NodeHandlers, sources_of
from quorate.cluster.node.monitoring.views import BROKEN_STATES
from quorate.cluster.node.node import HANDLERS_S
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.settings import NodeSettings
from quorate.executor import Executor, ExecutorError, Guarantee

START_ERRORS = (SettingsError, ExecutorError)
POLL_S = 0.05


def start_problems(settings: NodeSettings, *steps: Callable[[NodeSettings], object]) -> list[str]:
    """Return a message for each problem. `settings` must already have been validated.

    `steps` are the caller's own checks, such as loading the API tokens. Each raises `SettingsError` on failure.
    """
    problems = [problem for step in steps for problem in _failure_of(partial(step, settings))]
    return [*problems, *_handler_problems(settings)]


def _failure_of(step: Callable[[], object]) -> list[str]:
    """Run a step, and return its error message in a list, or an empty list if it succeeds."""
    try:
        step()
    except START_ERRORS as error:
        return [str(error)]
    return []


def _handler_problems(settings: NodeSettings) -> Iterator[str]:
    """Load the handlers in a temporary executor with one worker, and yield each error."""
    try:
        executor = Executor(
            sources=sources_of(settings),
            workers=1,
            guarantee=Guarantee(settings.guarantee),
            worker_memory_mb=settings.worker_memory_mb,
        )
    except START_ERRORS as error:
        yield str(error)
        return
    with ExitStack() as stack:
        try:
            handlers = NodeHandlers(_isolated_settings(settings, stack), executor, failed=lambda error: None)
            handlers.load_plugins()
            executor.start(HANDLERS_S)  # the same timeout for imports and start hooks as in a real start
            deadline = time.monotonic() + HANDLERS_S
            while any(source.is_loading for source in executor.sources()) and time.monotonic() < deadline:
                time.sleep(POLL_S)
            for source in handlers.view().sources:
                if source.state in BROKEN_STATES:
                    yield f"handler source {source.name} cannot be loaded: {source.why}"
                elif source.is_loading:
                    yield f"the workers of handler source {source.name} did not start within {HANDLERS_S:g} s"
                else:
                    yield from source.start_errors
            yield from _failure_of(handlers.check_guarantees)
            yield from _failure_of(handlers.listen_for_workers)
        except START_ERRORS as error:
            yield str(error)
        finally:
            executor.stop(0.0)


def _isolated_settings(settings: NodeSettings, stack: ExitStack) -> NodeSettings:
    """Return settings that use neither the plugin store nor the worker port of a node that may be running.

    Only plugins need a temporary directory, which `stack` removes.
    """
    if settings.plugins is not None:
        try:
            scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-check-"))
        except OSError as error:
            raise SettingsError(
                f"--plugins needs a temporary directory: set TMPDIR to a writable directory ({error})"
            ) from None
        settings = replace(settings, data_dir=Path(scratch))
    host = settings.workers_listen and settings.bound(settings.workers_listen).rpartition(":")[0]
    return replace(settings, bind="", workers_listen=f"{host}:0" if host else None)
