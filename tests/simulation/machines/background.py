"""A simulated replacement for the background thread that writes snapshots.

Each task runs atomically after a short random delay in virtual time. The node keeps running during the delay, as it
would beside a real thread. The tasks of a crashed node are dropped.
"""

from __future__ import annotations

import functools
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from random import Random
from typing import Any

TASK_DELAY_S = (0.0005, 0.03)


class SimBackground(Executor):
    """An executor with one worker. `run_at(time_s, action)` must drop the action if the node has crashed by then."""

    def __init__(self, now: Callable[[], float], run_at: Callable[[float, Callable[[], None]], None], rng: Random):
        self._now, self._run_at, self._rng = now, run_at, rng
        self._last_s = 0.0
        self._waiting: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self._closed = False

    def submit(self, task: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        if self._closed:
            raise RuntimeError("this background has been shut down")
        future: Future[Any] = Future()
        self._waiting.append((future, functools.partial(task, *args, **kwargs)))
        self._last_s = max(self._last_s, self._now()) + self._rng.uniform(*TASK_DELAY_S)
        self._run_at(self._last_s, self._run_next)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._closed = True
        if cancel_futures:
            for future, _ in self._waiting:
                future.cancel()

    def _run_next(self) -> None:
        """Run the oldest task, so that tasks run in submit order whatever their delays."""
        future, task = self._waiting.popleft()
        if not future.set_running_or_notify_cancel():
            return
        try:
            answer = task()
        except Exception as error:  # like a thread pool, report the error through the future
            future.set_exception(error)
        else:
            future.set_result(answer)
