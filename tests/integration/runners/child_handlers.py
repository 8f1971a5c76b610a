"""Well-behaved and misbehaving handlers for the tests of worker processes."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import hashlib
import logging
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

from quorate.executor import Context, RetryLater, TimeLimitExceeded, handler

print("said at import, by no task")


@handler
def noop() -> None: ...


@handler
async def async_noop() -> None: ...


@handler
def add(a: int, b: int) -> int:
    return a + b


@handler
async def async_add(a: int, b: int) -> int:
    await asyncio.sleep(0)
    return a + b


@handler
def about(context: Context) -> list[object]:
    return [context.key, context.attempt, context.handler, context.kind]


@handler
async def async_about(context: Context) -> list[object]:
    return [context.key, context.attempt, context.handler, context.kind]


@handler
def fail() -> None:
    raise ValueError("broken on purpose")


@handler
async def async_fail() -> None:
    raise ValueError("broken on purpose")


@handler
def ask_again(after_s: float) -> None:
    raise RetryLater(after_s)


@handler
async def async_ask_again(after_s: float) -> None:
    raise RetryLater(after_s)


@handler
def unsendable() -> object:
    return object()


@handler
def leave() -> None:
    sys.exit(3)


@handler
async def async_leave() -> None:
    sys.exit(3)


@handler
def die_at_once() -> None:
    os._exit(5)


@handler
def segfault() -> None:
    ctypes.string_at(0)


# Timeouts and cancellation


def _appear(path: str) -> None:
    Path(path).touch()


@handler
def spin(started: str) -> None:
    _appear(started)
    while True:
        pass


@handler
def doze(started: str) -> None:
    _appear(started)
    time.sleep(600)


@handler
async def async_doze(started: str) -> None:
    _appear(started)
    await asyncio.sleep(600)


@handler(timeout_s=0.2)
def limited_spin() -> str:
    try:
        while True:
            pass
    except Exception:
        return "swallowed"


@handler(timeout_s=0.2)
def limited_sleep() -> str:
    try:
        time.sleep(600)
    except Exception:
        return "swallowed"
    return "woke"


@handler(timeout_s=0.2)
def limited_naps() -> str:
    """Sleep in short steps, because a thread can be interrupted only between them."""
    while True:
        time.sleep(0.01)


@handler(timeout_s=0.2)
async def async_limited() -> None:
    await asyncio.sleep(600)


@handler(timeout_s=0.2)
async def async_limited_spin() -> None:
    while True:
        pass


@handler(timeout_s=0.3)
def nap(seconds: float) -> None:
    time.sleep(seconds)


@handler
def stubborn(started: str) -> None:
    """Swallow every interruption. The file appears inside the block, because the test cancels as soon as it exists."""
    while True:
        with contextlib.suppress(BaseException):
            _appear(started)
            time.sleep(600)


@handler(timeout_s=0.1)
def deaf(path: str) -> None:
    """Block until the file exists. Like a thread in C code, this cannot be interrupted."""
    with contextlib.suppress(TimeLimitExceeded):  # it gets through if the timeout expires while the program starts
        subprocess.run([sys.executable, "-c", _WAIT, path], check=True)
    while not os.path.exists(path):
        time.sleep(0.01)


_WAIT = "import os, sys, time\nwhile not os.path.exists(sys.argv[1]): time.sleep(0.01)"


@handler(timeout_s=0.1)
async def async_deaf(path: str) -> None:
    while not os.path.exists(path):
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(0.01)


@handler
def wait_for(path: str, started: str) -> str:
    _appear(started)
    while not os.path.exists(path):
        time.sleep(0.002)
    return "seen"


@handler
async def async_wait_for(path: str, started: str) -> str:
    _appear(started)
    while not os.path.exists(path):
        await asyncio.sleep(0.002)
    return "seen"


@handler
def interval(seconds: float) -> list[float]:
    """Sleep, and return the start and end times."""
    started_s = time.monotonic()
    time.sleep(seconds)
    return [started_s, time.monotonic()]


@handler
async def async_interval(seconds: float) -> list[float]:
    started_s = time.monotonic()
    await asyncio.sleep(seconds)
    return [started_s, time.monotonic()]


@handler
def blink(count: int) -> None:
    """Compute for a few dozen microseconds, so that an interrupt can arrive at any step."""
    for _ in range(count):
        len("")


@handler
async def async_blink(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


@handler
async def async_stall(path: str) -> None:
    """Block the event loop briefly at the start, and log both steps."""
    time.sleep(0.03)
    with open(path, "a", buffering=1) as steps:
        steps.write("first\n")
        await asyncio.sleep(0)
        steps.write("second\n")


@handler
async def hold_the_loop(path: str) -> None:
    while not os.path.exists(path):
        time.sleep(0.01)


@handler
def ask_whether_cancelled(context: Context, started: str) -> str:
    with contextlib.suppress(BaseException):
        _appear(started)
        while True:
            time.sleep(0.001)
    return str(context.cancelled)


@handler
def tiny(path: str, number: int) -> None:
    """Record the run in a file."""
    with open(path, "a") as runs:
        runs.write(f"{number}\n")


@handler
async def async_tiny(path: str, number: int) -> None:
    with open(path, "a") as runs:
        runs.write(f"{number}\n")


# Forking


@handler
def fork(path: str, end: str) -> str:
    pid = os.fork()
    if pid == 0:
        return "copy"
    Path(path).write_text(str(os.waitpid(pid, 0)[1]))
    while not os.path.exists(end):
        time.sleep(0.002)
    return "original"


@handler
async def async_fork(path: str, end: str) -> str:
    pid = os.fork()
    if pid == 0:
        await asyncio.sleep(0)
        return "copy"
    Path(path).write_text(str(os.waitpid(pid, 0)[1]))
    while not os.path.exists(end):
        await asyncio.sleep(0.002)
    return "original"


@handler
def pool(method: str) -> list[int]:
    with multiprocessing.get_context(method).Pool(2) as workers:
        return workers.map(abs, [-1, -2, -3])


@handler
def terminate_children(count: int) -> list[int]:
    """Send SIGTERM to each child right after the fork, and return their exit codes."""
    codes = []
    for _ in range(count):
        pid = os.fork()
        if pid == 0:
            time.sleep(5)
            os._exit(0)
        os.kill(pid, signal.SIGTERM)
        codes.append(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
        if codes[-1] == 0:
            break
    return codes


# Output


@handler
def say(word: str, times: int, pause: str | None = None) -> None:
    for _ in range(times):
        print(word)
        time.sleep(0.001)
    sys.stderr.write(f"{word} to stderr\n")
    sys.stdout.buffer.write(f"{word} as bytes\n".encode())
    logging.getLogger("somebody").error("%s logged", word)


@handler
async def async_say(word: str, times: int) -> None:
    for _ in range(times):
        print(word)
        await asyncio.sleep(0.001)
    sys.stderr.write(f"{word} to stderr\n")
    sys.stdout.buffer.write(f"{word} as bytes\n".encode())
    logging.getLogger("somebody").error("%s logged", word)


@handler
def say_much(count: int) -> None:
    for number in range(count):
        print(f"line {number} ü")


@handler
def say_by_others() -> None:
    thread = threading.Thread(target=print, args=("from a thread of the handler",))
    thread.start()
    thread.join()
    subprocess.run([sys.executable, "-c", "import sys; sys.stderr.write('from a program')"], check=True)


@handler
def say_later(path: str, said: str) -> None:
    """Start a thread that prints after its task has ended."""

    def speak() -> None:
        while not os.path.exists(path):
            time.sleep(0.002)
        print("long after")
        _appear(said)

    threading.Thread(target=speak, daemon=True).start()


@handler
def say_then_fail() -> None:
    print("before the end")
    raise ValueError("broken on purpose")


@handler
def log_by_context(context: Context) -> None:
    context.logger.info("at %s", context.key)


# Progress


@handler
def report_fast(context: Context, seconds: float, path: str) -> None:
    """Report progress as fast as possible for a while, send a final report, and wait for the file."""
    end_s = time.monotonic() + seconds
    done = 0
    while time.monotonic() < end_s:
        done += 1
        context.progress(done, None, "busy")
    context.progress(done + 1, done + 1, "last word")
    while not os.path.exists(path):
        time.sleep(0.002)


# Costs


@handler
def burn(seconds: float) -> None:
    end_s = time.thread_time() + seconds
    while time.thread_time() < end_s:
        pass


@handler
def sleep(seconds: float) -> None:
    time.sleep(seconds)


@handler
def burn_then_sleep(seconds: float) -> None:
    burn(seconds)
    time.sleep(seconds)


@handler
def burn_native(seconds: float) -> None:
    block = b"x" * 1_000_000
    end_s = time.thread_time() + seconds
    while time.thread_time() < end_s:
        hashlib.sha256(block).digest()


@handler
def call_somebody(context: Context, seconds: float) -> None:
    with context.io("somebody"):
        time.sleep(seconds)
    time.sleep(seconds)


@handler
def grow(megabytes: int) -> None:
    _kept.append(b"x" * (megabytes * 1_000_000))


_kept: list[bytes] = []


@handler
async def steps(count: int, seconds: float) -> None:
    """`count` steps of this much CPU, with a wait after each."""
    for _ in range(count):
        burn(seconds)
        await asyncio.sleep(seconds)


@handler
async def wait_in_the_loop(seconds: float) -> None:
    """Block the event loop."""
    time.sleep(seconds)
