"""Wrappers that drive a coroutine step by step. A *step* is the code that runs between two suspensions.

`GuardedCoroutine` only guards against forks, and `MeasuredCoroutine` also measures. All coroutines of a loop share one
thread, so the thread's CPU clock must be read around each step. A long step blocks all other coroutines.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator
from typing import Any

from quorate.executor.running.worker_process.fork_guard import ForkGuard
from quorate.executor.running.worker_process.reporting.thread_clocks import ThreadClocks


class GuardedCoroutine:
    """An awaitable that runs a coroutine without measuring it.

    If the coroutine calls `fork`, the child process exits at the end of that step, so that it cannot act as the worker.
    """

    __slots__ = ("_coroutine", "_fork_guard")

    def __init__(self, coroutine: Coroutine[Any, Any, Any], fork_guard: ForkGuard) -> None:
        self._coroutine = coroutine
        self._fork_guard = fork_guard

    def __await__(self) -> Generator[Any, Any, Any]:
        return self

    def __iter__(self) -> GuardedCoroutine:
        return self

    def __next__(self) -> Any:
        try:
            return self._coroutine.send(None)
        finally:
            if self._fork_guard.is_child:
                self._fork_guard.exit_child()

    def send(self, value: Any) -> Any:
        return self._step(self._coroutine.send, value)

    def throw(self, *error: Any) -> Any:
        return self._step(self._coroutine.throw, *error)

    def close(self) -> None:
        self._coroutine.close()

    def _step(self, step: Callable[..., Any], *args: Any) -> Any:
        try:
            return step(*args)
        finally:
            if self._fork_guard.is_child:
                self._fork_guard.exit_child()


class MeasuredCoroutine(GuardedCoroutine):
    """A wrapper that also reads the clocks around each step.

    `wall_s` is the time from the start of the first step to the end of the last. `longest_s` is the longest step,
    excluding its wait for a core. `cpu_s` and `run_queue_s` (the wait for a core) are sums over all steps.
    """

    __slots__ = ("_clocks", "_started_s", "cpu_s", "longest_s", "run_queue_s", "wall_s")

    def __init__(self, coroutine: Coroutine[Any, Any, Any], fork_guard: ForkGuard, clocks: ThreadClocks) -> None:
        super().__init__(coroutine, fork_guard)
        self.cpu_s = 0.0
        self.run_queue_s = 0.0
        self.longest_s = 0.0
        self.wall_s = 0.0
        self._clocks = clocks
        self._started_s: float | None = None

    def __next__(self) -> Any:
        return self._step(self._coroutine.send, None)

    def _step(self, step: Callable[..., Any], *args: Any) -> Any:
        start = self._clocks.begin()
        if self._started_s is None:
            self._started_s = start.wall_s
        try:
            return step(*args)
        finally:
            if self._fork_guard.is_child:
                self._fork_guard.exit_child()
            wall_s, cpu_s, run_queue_s = self._clocks.since(start)
            self.cpu_s += cpu_s
            self.run_queue_s += run_queue_s
            self.longest_s = max(self.longest_s, wall_s - run_queue_s)
            self.wall_s = start.wall_s + wall_s - self._started_s
