"""Closes Django's database connections around each task, as Django does around each request.

Otherwise a connection that the database has closed fails every later task of its worker, and idle workers use up the
database's connection slots. Django is never imported here: nothing happens until the application imports `django.db`.

A connection belongs to one thread, and a synchronous handler uses its own thread's connection. All `sync_to_async`
calls of a process, including the async ORM methods, run in one shared thread. That thread's connection stays open while
any async task is running, unless it is broken.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import cache
from importlib.util import find_spec
from typing import Any

from quorate.executor.running.worker_process.task_threads import call_for

DJANGO_DB = "django.db"

_async_tasks: set[object] = set()  # a token for each async task that is running
# The latest `_close` job submitted to the shared thread, for each value of `only_broken`.
_queued: dict[bool, Future[None]] = {}


def closing_connections(function: Callable[..., Any], *, is_async: bool) -> Callable[..., Any]:
    """Wrap `function` to close connections after each call, or return it unchanged if Django is not installed."""
    if not _is_installed():
        return function
    modules = sys.modules

    def call(*args: Any, **kwargs: Any) -> Any:
        try:
            return function(*args, **kwargs)
        finally:
            if DJANGO_DB in modules:
                close_connections()

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        _async_tasks.add(token := object())
        try:
            return await function(*args, **kwargs)
        finally:
            _async_tasks.discard(token)
            if DJANGO_DB in modules:
                _close_in_shared_thread()

    return call_async if is_async else call


def close_connections() -> None:
    """Close the connections of this thread and of the shared thread. A worker also calls it before its first task."""
    if DJANGO_DB in sys.modules:
        _close(only_broken=False)
        _close_in_shared_thread()


@cache
def _is_installed() -> bool:
    return "django" in sys.modules or find_spec("django") is not None


def _close(*, only_broken: bool) -> None:
    """Close the calling thread's connections, or with `only_broken` just those that are no longer usable."""
    # The task has had its effect, so nothing that goes wrong here may fail it. Django may not even be configured.
    with suppress(Exception):
        connections = sys.modules[DJANGO_DB].connections
        if "settings" not in vars(connections):  # no connection was used, and `all()` would load Django's settings
            return
        for connection in connections.all():
            with suppress(Exception):
                if connection.connection is not None and not (only_broken and _is_usable(connection)):
                    connection.close()
            if connection.in_atomic_block and not only_broken:  # an interrupted task left a transaction open
                del connections[connection.alias]


def _is_usable(connection: Any) -> bool:
    return bool(not connection.errors_occurred or connection.is_usable())


def _close_in_shared_thread() -> None:
    """Submit `_close` to the shared thread without waiting. Jobs run in order, so it runs before any later query."""
    thread = getattr(getattr(sys.modules.get("asgiref.sync"), "SyncToAsync", None), "single_thread_executor", None)
    if thread is None or not getattr(thread, "_threads", True):  # it has never run anything
        return
    only_broken = bool(_async_tasks)  # another task may have a cursor open
    queued = _queued.get(only_broken)
    if queued is None or queued.running() or queued.done():  # otherwise an equal job is still waiting
        with suppress(RuntimeError):  # the process is exiting
            _queued[only_broken] = call_for(None, thread.submit, _close, only_broken=only_broken)
