"""Handlers that do real work.

Each takes the URL to call, and the file in which it logs one byte when it starts and one when it ends. Only those
that load a model have a fixed concurrency.
"""

from __future__ import annotations

import ast
import asyncio
import contextlib
import json
import os
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from quorate import executor

STARTED, SUCCEEDED, FAILED = b"s", b"+", b"-"
TIMEOUT_S = 3.0
PROGRAM_MB = 300
WORKING_MB = 400
MODEL = bytearray()

Function = TypeVar("Function", bound=Callable[..., Any])


def handler(**options: Any) -> Callable[[Function], Function]:
    """Declare a handler without retries. `$BENCH_CONCURRENCY` maps names to fixed concurrencies, for a tuned node."""
    tuned = json.loads(os.environ.get("BENCH_CONCURRENCY", "{}"))

    def declare(function: Function) -> Function:
        executor.handler(retry=None, **{"concurrency": tuned.get(function.__name__), **options})(function)
        return function

    return declare


@contextlib.contextmanager
def logged(log: str) -> Iterator[None]:
    with open(log, "ab", buffering=0) as file:
        file.write(STARTED)
        try:
            yield
        except BaseException:
            file.write(FAILED)
            raise
        file.write(SUCCEEDED)


async def call(url: str, log: str) -> None:
    parts = urllib.parse.urlsplit(url)
    with logged(log):
        reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
        with contextlib.closing(writer):
            writer.write(f"GET {parts.path} HTTP/1.1\r\nHost: {parts.netloc}\r\n\r\n".encode())
            await reader.readuntil(b"\r\n\r\n")


def fetch(url: str) -> None:
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url).close()


@handler(timeout_s=TIMEOUT_S)
async def scrape(url: str, log: str) -> None:
    await call(url, log)


@handler(timeout_s=TIMEOUT_S)
async def call_hanging(url: str, log: str) -> None:
    await call(url, log)


@handler()
async def call_uneven(url: str, log: str) -> None:
    await call(url, log)


@handler()
async def call_queueing(url: str, log: str) -> None:
    await call(url, log)


@handler()
async def call_dropping(url: str, log: str) -> None:
    await call(url, log)


@handler()
async def call_with_httpx(url: str, log: str) -> None:
    """Open a client for each task, which blocks the event loop while it loads the trusted certificates."""
    import httpx  # imported late, so that the other workloads do not pay for it

    with logged(log):
        async with httpx.AsyncClient(timeout=None, trust_env=False) as client:
            await client.get(url)


@handler()
def call_blocking(url: str, log: str) -> None:
    with logged(log):
        fetch(url)


@handler(threads=True)
def call_in_thread(url: str, log: str) -> None:
    call_blocking(url, log)


@handler()
def fetch_and_parse(url: str, log: str) -> None:
    with logged(log):
        fetch(url)
        ast.parse("page = {'number': 1, 'links': [2, 3]}\n" * 2_000)


@handler()
def hold_memory(url: str, log: str) -> None:
    """Run a program that needs `PROGRAM_MB` of memory for about eight seconds."""
    allocate = f"mmap.mmap(-1, {PROGRAM_MB} << 20, mmap.MAP_PRIVATE | mmap.MAP_POPULATE)"
    code = f"import mmap, random, time; kept = {allocate}; time.sleep(random.uniform(6, 10))"
    with logged(log):
        subprocess.run([sys.executable, "-S", "-c", code], check=True)


def load_model() -> None:
    MODEL.extend(b"x" * (PROGRAM_MB << 20))


@handler(concurrency=1, setup=load_model)
def infer(url: str, log: str) -> None:
    """Wait for the service as for a GPU."""
    assert MODEL
    call_blocking(url, log)


@handler(concurrency=1, setup=load_model)
def infer_large(url: str, log: str) -> None:
    """Like `infer`, but use and free `WORKING_MB` of memory."""
    working = b"x" * (WORKING_MB << 20)
    infer(url, log)
    del working


@handler()
def short(submitted_s: float, log: str) -> None:
    """Log the time from the submit to the start."""
    with open(log, "a") as file:
        print(time.monotonic() - submitted_s, file=file)


@handler()
def compress(url: str, log: str) -> None:
    """Run `xz` on a megabyte of the Python executable."""
    with logged(log), open(sys.executable, "rb") as source:
        subprocess.run(["xz", "-T1", "-c"], input=source.read(1 << 20), stdout=subprocess.DEVNULL, check=True)


@handler()
def multiply(url: str, log: str) -> None:
    """Multiply matrices, which BLAS does on all cores."""
    import numpy as np  # imported late, so that the other workloads do not pay for it

    with logged(log):
        matrix = np.ones((1_000, 1_000))
        for _ in range(2):
            matrix @ matrix
