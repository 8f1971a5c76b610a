"""Shared by the executor tests: misbehaving handlers, and a wrapper that offers tasks and waits for their outcomes."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable, Collection
from typing import Any

import psutil

from quorate.executor import (
    Executor,
    Guarantee,
    Label,
    Limits,
    LogPart,
    Outcome,
    Progress,
    Source,
    Status,
    Task,
    decode_value,
    encode_arguments,
)
from tests.waiting import restart_timeout, until

WAIT_S = 30.0

HANDLERS = '''
import asyncio, ctypes, logging, os, signal, subprocess, sys, threading, time
from quorate.executor import handler, on_worker_stop

@handler
def add(a, b): return a + b

@handler
def nothing(): pass

@handler
async def later(value):
    await asyncio.sleep(0.001)
    return value

@handler
def about(context): return [context.key, context.attempt, context.handler, context.kind]

@handler
def pid(): return os.getpid()

@handler
def fail(): raise ValueError("broken on purpose")

@handler
def hand_back(why):
    from quorate.executor.running.worker_process.calls import TaskHandedBack
    raise TaskHandedBack(why)

@handler
def leave(): sys.exit(3)

@handler
def leave_at_once(): os._exit(7)

@handler
def segfault(): ctypes.string_at(0)

@handler
def unsendable(): return object()

@handler(timeout_s=0.2)
def soft():
    try:
        time.sleep(60)
    except Exception:
        return "swallowed"

@handler(timeout_s=0.2)
async def soft_async(): await asyncio.sleep(60)

@handler(timeout_s=0.2)
def hard():
    end = time.monotonic() + 60
    while time.monotonic() < end:
        try:
            time.sleep(60)
        except BaseException:
            pass

@handler(timeout_s=0.2)
def hard_in_c():
    """Keeps the interpreter for itself: no exception and no other thread gets through."""
    sum(range(10**12))

@handler
def keep_the_interpreter(started):
    open(started, "w").close()
    sum(range(10**12))

@handler
def brief(seq, killer):
    if seq == killer: os.kill(os.getpid(), 9)

@on_worker_stop
def say_farewell():
    """Takes a moment, as closing a connection does."""
    where = os.environ.get("FAREWELL")
    if where:
        time.sleep(0.2)
        open(os.path.join(where, f"farewell {os.getpid()}"), "w").close()

def wait_until(path, every_s=0.002):
    while not os.path.exists(path): time.sleep(every_s)

@handler
def wait_for(path, started):
    open(started, "w").close()
    wait_until(path)
    return os.getpid()

@handler(lane="io-short", threads=True)
def wait_in_thread(path, started):
    open(started, "w").close()
    wait_until(path)
    return os.getpid()

@handler(lane="io-short", threads=True, timeout_s=0.2)
def deaf_thread(path):
    while True:
        try:
            return wait_until(path, 0.01)  # the interrupt can also arrive during the file check
        except BaseException:
            pass

@handler(timeout_s=0.2)
async def deaf_coroutine(path):
    while not os.path.exists(path):
        try:
            await asyncio.sleep(0.01)
        except BaseException:
            pass

@handler(lane="io-short", threads=True)
def crash_in_thread(): os.kill(os.getpid(), 9)

@handler
async def wait_in_loop(path, started):
    open(started, "w").close()
    while not os.path.exists(path): await asyncio.sleep(0.002)
    return os.getpid()

@handler
async def hold_the_loop(path):
    while not os.path.exists(path): time.sleep(0.01)

@handler
async def hold_the_loop_in_a_subtask(path): await asyncio.gather(hold_the_loop(path))

@handler(timeout_s=1)
async def hang_the_loop(): time.sleep(600)

@handler
def fork_and_leave(path):
    """The copy runs on into the end of the handler, as a careless program does."""
    if os.fork() == 0:
        return "copy"
    os.wait()
    return "original"

@handler
def fork_and_stay(path):
    """The copy outlives its parent and holds what it inherited."""
    if os.fork() == 0:
        wait_until(path)
        os._exit(0)
    os.kill(os.getpid(), 9)

@handler
def deaf(started, path):
    while not os.path.exists(path):
        try:
            open(started, "w").close()  # inside the try, because tests cancel as soon as the file exists
            time.sleep(60)
        except BaseException:
            pass

@handler
def tell(context, path):
    context.progress(1, 3, "one of three")
    wait_until(path)

@handler
def speak():
    print("said aloud")
    logging.getLogger("shop").error("logged")

@handler
def rich(megabytes):
    rich.kept = getattr(rich, "kept", []) + [bytearray(os.urandom(1024) * 1024 * megabytes)]
    return os.getpid()

@handler(recycle_after=5)
def worn(): return os.getpid()

@handler
def close_everything():
    os.closerange(3, 256)
    time.sleep(60)
'''


class ExecutorHarness:
    """Wraps an executor, and collects its outcomes by sequence number so that tests can wait for them."""

    def __init__(
        self,
        modules: Collection[str],
        workers: int = 1,
        limits: Limits | None = None,
        sources: Collection[Source] = (),
        *,
        start: bool = True,
        guarantee: Guarantee = Guarantee.AT_LEAST_ONCE,
        **memory_limits: int,
    ) -> None:
        self.outcomes: dict[int, Outcome] = {}
        self.labels: list[Label] = []
        self.progress: list[Progress] = []
        self.log: list[LogPart] = []
        self._changed = threading.Condition()
        self._seq = 0
        self.executor = Executor(
            tuple(modules),
            sources=tuple(sources),
            workers=workers,
            **memory_limits,
            on_outcomes=self._take,
            on_labels=self._note(self.labels),
            on_progress=self._note(self.progress),
            on_log=self._note(self.log),
            limits=limits,
            guarantee=guarantee,
        )
        if start:
            self.executor.start()

    def _note(self, where: list[Any]) -> Callable[[list[Any]], None]:
        def note(news: list[Any]) -> None:
            with self._changed:
                where.extend(news)
                self._changed.notify_all()

        return note

    def _take(self, outcomes: list[Outcome]) -> None:
        with self._changed:
            for outcome in outcomes:
                assert outcome.seq not in self.outcomes, f"two outcomes of {outcome.seq}"
                self.outcomes[outcome.seq] = outcome
            self._changed.notify_all()

    def offer(
        self,
        handler: str,
        *args: object,
        attempt: int = 1,
        lease: int = 0,
        expires_ms: int = 0,
        trace: str = "",
        **kwargs: object,
    ) -> int:
        """Offer one task, and return its sequence number."""
        (seq,) = self.offer_many(
            handler, [args], attempt=attempt, lease=lease, expires_ms=expires_ms, trace=trace, **kwargs
        )
        return seq

    def offer_many(
        self,
        handler: str,
        calls: Collection[tuple[object, ...]],
        *,
        attempt: int = 1,
        lease: int = 0,
        expires_ms: int = 0,
        trace: str = "",
        **kwargs: object,
    ) -> list[int]:
        """Offer the tasks in one call, so that brief ones are sent in batches. Return their sequence numbers."""
        seqs = list(range(self._seq + 1, self._seq + len(calls) + 1))
        self._seq += len(calls)
        self.executor.offer(
            [
                Task(
                    seq=seq,
                    key=seq + 1_000_000,
                    attempt=attempt,
                    handler=handler,
                    arguments=encode_arguments(args, kwargs),
                    lease=lease,
                    expires_ms=expires_ms,
                    trace=trace,
                )
                for seq, args in zip(seqs, calls, strict=True)
            ]
        )
        return seqs

    def outcome(self, seq: int, timeout_s: float = WAIT_S) -> Outcome:
        self.until(lambda: seq in self.outcomes, f"no outcome of {seq}", timeout_s)
        return self.outcomes[seq]

    def until(self, holds: Callable[[], bool], what: str, timeout_s: float = WAIT_S) -> None:
        """Wait until new outcomes, labels or progress make `holds` true."""
        with self._changed:
            assert self._changed.wait_for(holds, timeout_s), what
        restart_timeout()

    def run(self, handler: str, *args: object, **kwargs: object) -> Outcome:
        return self.outcome(self.offer(handler, *args, **kwargs))

    def value(self, handler: str, *args: object, **kwargs: object) -> Any:
        outcome = self.run(handler, *args, **kwargs)
        assert outcome.status is Status.DONE, outcome
        return None if outcome.result is None else decode_value(outcome.result)

    def await_pids(self) -> None:
        """Wait until the fork server has reported every worker's process ID. A worker can be ready before that."""
        until(lambda: all(runner.pid for runner in self.executor.statistics().runners), "a worker has no pid")

    def pids(self) -> set[int]:
        return {runner.pid for runner in self.executor.statistics().runners if runner.pid}


def is_alive(pid: int) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return bool(psutil.Process(pid).status() != psutil.STATUS_ZOMBIE)
    return False


def kill(pid: int) -> bool:
    """Send SIGKILL, and return whether the process still existed."""
    try:
        os.kill(pid, 9)
    except ProcessLookupError:
        return False
    return True
