"""The thread pool of the gRPC server. Unlike `ThreadPoolExecutor`, it shrinks again after a burst of calls."""

from __future__ import annotations

import queue
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from typing import Any

IDLE_S = 10.0

_Call = tuple["Future[Any]", Callable[[], Any]]


class CallThreads(Executor):
    """Runs calls in order in up to `threads_max` threads. A thread ends after `idle_s` without a call.

    Each thread reads calls from its own inbox, where None tells it to end. `_idle` has the inboxes of idle threads,
    `_waiting` the calls for which no thread is free, and `_unstarted` is the number of threads that may still start.
    """

    def __init__(self, threads_max: int, idle_s: float = IDLE_S) -> None:
        self._unstarted = threads_max
        self._idle_s = idle_s
        self._lock = threading.Lock()
        self._waiting: deque[_Call] = deque()
        self._idle: list[queue.SimpleQueue[_Call | None]] = []  # a stack, so that a trickle of calls keeps one thread
        self._is_shut_down = False

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        call: _Call = future, partial(fn, *args, **kwargs)
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError("cannot schedule new calls after shutdown")
            if self._idle:
                self._idle.pop().put(call)
            elif self._unstarted:
                inbox: queue.SimpleQueue[_Call | None] = queue.SimpleQueue()
                inbox.put(call)
                threading.Thread(target=self._serve, args=(inbox,), name="quorate-api", daemon=True).start()
                self._unstarted -= 1
            else:
                self._waiting.append(call)
        return future

    def shutdown(self, wait: bool = False, *, cancel_futures: bool = True) -> None:
        """Cancel the calls that have not started, and end the threads. It never waits for running calls."""
        with self._lock:
            self._is_shut_down = True
            waiting, self._waiting = self._waiting, deque()
            while self._idle:
                self._idle.pop().put(None)
        for future, _ in waiting:
            future.cancel()

    def _serve(self, inbox: queue.SimpleQueue[_Call | None]) -> None:
        """Run calls until this thread ends. After each, take a waiting call or become idle."""
        while self._run(self._receive(inbox)):
            with self._lock:
                if self._waiting or self._is_shut_down:
                    inbox.put(self._waiting.popleft() if self._waiting else None)
                else:
                    self._idle.append(inbox)

    def _receive(self, inbox: queue.SimpleQueue[_Call | None]) -> _Call | None:
        """Return the next call, or None if this thread should end."""
        try:
            return inbox.get(timeout=self._idle_s)
        except queue.Empty:
            with self._lock:
                if inbox not in self._idle:  # a call arrived after the timeout
                    return inbox.get_nowait()
                self._idle.remove(inbox)
                self._unstarted += 1
                return None

    @staticmethod
    def _run(call: _Call | None) -> bool:
        """Run the call unless it was cancelled. Return False if there is none, which ends the thread."""
        if call is None:
            return False
        future, function = call
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function())
            except BaseException as error:
                future.set_exception(error)
        return True
