"""Runs a coroutine, a generator or a future to completion when a handler returns one as its result.

A plain decorator around an `async def`, a forgotten `await` and a `yield` all make a function return before its body
has run. Such a return value is run to completion as part of the task, within the task's time limit. Lazy work that
cannot be run, such as a list of coroutines, fails the task. Neither is ever reported as done without having run.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import threading
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Iterator, Mapping, Set
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from itertools import starmap
from typing import Any

from quorate.executor.values.encoding.payload import PAYLOAD_BYTES_MAX
from quorate.executor.values.encoding.plain_values import DEPTH_MAX

# Only these iterators are consumed. Reading others, such as a database cursor or a file, could fail a task whose work
# is complete.
_LAZY_ITERATORS = (Generator, map, filter, starmap)
# The types of ordinary results, which are returned without further inspection.
_DATA = frozenset({type(None), bool, int, float, str, bytes, list, tuple, dict})
_ITEMS_KEPT_MAX = PAYLOAD_BYTES_MAX  # more items cannot fit into a result, which is then reported as too large
# A handler that returns one of these, or a function, has prepared a call but never made it.
_NEVER_CALLED = (partial, contextlib.ContextDecorator, contextlib.AsyncContextDecorator)

_thread = threading.local()


def set_awaitable_runner(wait_for: Callable[[Awaitable[Any]], Any]) -> None:
    """Make this thread run the awaitables that plain handlers return with `wait_for`, not in a new event loop."""
    _thread.wait_for = wait_for


def running_to_end(function: Callable[..., Any], *, is_async: bool) -> Callable[..., Any]:
    """Return a function that calls `function` and also finishes any lazy work that it returns."""

    def call(*args: Any, **kwargs: Any) -> Any:
        value = function(*args, **kwargs)
        return value if type(value) in _DATA else _finish(value)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        value = await function(*args, **kwargs)
        return value if type(value) in _DATA else await _finish_async(value)

    return call_async if is_async else call


async def awaited(awaitable: Awaitable[Any]) -> Any:
    """Wrap any awaitable in a coroutine, for functions that accept only coroutines."""
    return await awaitable


def in_new_loop(awaitable: Awaitable[Any]) -> Any:
    """Run `awaitable` in a new event loop, in another thread if this one already runs a loop."""

    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        with ThreadPoolExecutor(1, thread_name_prefix="quorate-coroutine") as pool:
            return pool.submit(copy_context().run, asyncio.run, awaited(awaitable)).result()
    return asyncio.run(awaited(awaitable))


def unfinished_work(value: object) -> str | None:
    """Describe the lazy work left in a return value, or return None if it has none."""
    if inspect.isroutine(value) or isinstance(value, _NEVER_CALLED):
        return f"a {type(value).__name__} that was never called"
    pending = list(_pending(value, 0, set()))
    for each in pending:
        if inspect.iscoroutine(each):
            each.close()  # avoids the "never awaited" warning
    return f"a {type(value).__name__} with an unfinished {type(pending[0]).__name__} in it" if pending else None


def _finish(value: Any) -> Any:
    """Run a lazy value to completion and return its result. Iterators become lists."""
    if isinstance(value, _LAZY_ITERATORS):
        return _collect(value)
    if isinstance(value, Future):
        return _finish(value.result())
    if inspect.isawaitable(value) or isinstance(value, AsyncGenerator):
        return getattr(_thread, "wait_for", in_new_loop)(_finish_async(value))
    return value


async def _finish_async(value: Any) -> Any:
    while inspect.isawaitable(value) or isinstance(value, Future):
        previous = value
        value = await (asyncio.wrap_future(value) if isinstance(value, Future) else value)
        if value is previous:  # the models of some ORMs are awaitable and return themselves
            break
    if isinstance(value, AsyncGenerator):
        items: list[Any] = []
        async for item in value:
            _keep(items, item)
        return items
    return _collect(value) if isinstance(value, _LAZY_ITERATORS) else value


def _collect(iterator: Iterator[Any]) -> list[Any]:
    items: list[Any] = []
    for item in iterator:
        _keep(items, item)
    return items


def _keep(items: list[Any], item: object) -> None:
    if len(items) < _ITEMS_KEPT_MAX:
        items.append(item)


def _pending(value: object, depth: int, seen: set[int]) -> Iterator[object]:
    """Yield the unfinished coroutines, iterators and futures in a value and its nested collections."""
    if isinstance(value, Mapping | Set | list | tuple):
        if depth < DEPTH_MAX and id(value) not in seen:
            seen.add(id(value))
            for item in value.values() if isinstance(value, Mapping) else value:
                yield from _pending(item, depth + 1, seen)
    elif _is_pending(value):
        yield value


def _is_pending(value: object) -> bool:
    if isinstance(value, Future | asyncio.Future):
        return not value.done()
    if inspect.iscoroutine(value):
        return value.cr_frame is not None
    if inspect.isgenerator(value):
        return value.gi_frame is not None
    if inspect.isasyncgen(value):
        return value.ag_frame is not None
    return isinstance(value, _LAZY_ITERATORS)
