"""Runs handlers of `real_handlers.py` endlessly in pools of a fixed size, without Quorate.

Usage: `python -m bench.workloads.plain_pool '[[HANDLER, SIZE, URL, LOG], ...]'`

A pool consists of coroutines, threads or processes, whichever the handler's declaration allows.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import multiprocessing
import sys
import threading
from collections.abc import Callable, Coroutine
from functools import partial

from bench.handlers import real_handlers


def repeat(call: Callable[[], None]) -> None:
    while True:
        call()


async def repeat_concurrently(
    call: Callable[[], Coroutine[None, None, None]], size: int, timeout_s: float | None
) -> None:
    async def repeat_async() -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(call(), timeout_s)

    await asyncio.gather(*(repeat_async() for _ in range(size)))


def run_pool(name: str, size: int, url: str, log: str) -> None:
    function = getattr(real_handlers, name)
    call = partial(function, url, log)
    if inspect.iscoroutinefunction(function):
        timeout_s = real_handlers.TIMEOUT_S if function in (real_handlers.scrape, real_handlers.call_hanging) else None
        asyncio.run(repeat_concurrently(call, size, timeout_s))
    if function in (real_handlers.infer, real_handlers.infer_large):
        real_handlers.load_model()
    worker = (
        threading.Thread if function is real_handlers.call_in_thread else multiprocessing.get_context("fork").Process
    )
    workers = [worker(target=repeat, args=(call,)) for _ in range(size)]
    for each in workers:
        each.start()
    for each in workers:
        each.join()


if __name__ == "__main__":
    for pool in json.loads(sys.argv[1]):
        multiprocessing.get_context("fork").Process(target=run_pool, args=pool).start()
