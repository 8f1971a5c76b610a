"""Records which task has started each thread, so that an interrupted task lasts as long as its threads.

Python does not know that, so `Thread.start` and `ThreadPoolExecutor.submit` are wrapped to record it. The latter also
covers `asyncio.to_thread`. A pool's threads outlive any task, so its jobs are recorded instead. The daemon threads of
libraries are not recorded: gRPC and Sentry, for example, start one on first use and never end it.
"""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, NamedTuple

from quorate.executor.values.current_task import CURRENT_TASK
from quorate.executor.values.task import Task

_INTERPRETER_POOL = "concurrent.futures.interpreter"  # it pickles its jobs, so they cannot be wrapped


class _Work(NamedTuple):
    task: Task
    delays_exit: bool


def call_for(task: Task | None, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Call `function` on behalf of a task, or of no task."""
    token = CURRENT_TASK.set(task)
    try:
        return function(*args, **kwargs)
    finally:
        CURRENT_TASK.reset(token)


class TaskThreads:
    """The unfinished threads and pool jobs of a worker's tasks. Any thread can use this.

    Tasks are compared by identity. The packages of `modules` count as the application.
    """

    def __init__(self, modules: Iterable[str]) -> None:
        self._packages = {module.partition(".")[0] for module in modules}
        self._unfinished: dict[object, _Work] = {}

    def install(self) -> None:
        """Start recording the threads of tasks."""
        start = threading.Thread.start
        submit: Callable[..., Any] = ThreadPoolExecutor.submit

        @functools.wraps(start)
        def recording_start(thread: threading.Thread) -> None:
            task = CURRENT_TASK.get()
            if task is None or thread.ident is not None or (thread.daemon and not self._is_application(thread)):
                return start(thread)
            forget, run = self._record(task, delays_exit=not thread.daemon), thread.run

            def run_for_task() -> None:
                try:
                    call_for(task, run)
                finally:
                    forget()
                    vars(thread).pop("run", None)  # breaks the reference cycle

            vars(thread)["run"] = run_for_task
            try:
                return start(thread)
            except Exception:
                forget()
                raise

        @functools.wraps(submit)
        def recording_submit(pool: ThreadPoolExecutor, function: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
            task = CURRENT_TASK.get()
            if task is None or type(pool).__module__ == _INTERPRETER_POOL:
                return call_for(None, submit, pool, function, *args, **kwargs)  # type: ignore[no-any-return]
            forget = self._record(task, delays_exit=True)
            try:
                job: Future[Any] = call_for(None, submit, pool, call_for, task, function, *args, **kwargs)
            except Exception:
                forget()
                raise
            job.add_done_callback(forget)
            return job

        threading.Thread.start = recording_start  # type: ignore[method-assign,assignment]
        ThreadPoolExecutor.submit = recording_submit  # type: ignore[method-assign,assignment]

    def has_any(self, task: Task) -> bool:
        """Return whether a thread or a job of the task has not ended."""
        return any(work.task is task for work in self._unfinished.copy().values())

    def delay_exit(self, ignored: Iterable[Task]) -> bool:
        """Return whether a task that is not `ignored` has left a thread or a job that Python would wait for at exit."""
        ids = set(map(id, ignored))
        return any(work.delays_exit and id(work.task) not in ids for work in self._unfinished.copy().values())

    def _record(self, task: Task, *, delays_exit: bool) -> Callable[..., object]:
        """Record work before it starts, so that no interrupt can hide it. Return the function to call at its end."""
        token = object()
        self._unfinished[token] = _Work(task, delays_exit)
        return lambda *_: self._unfinished.pop(token, None)

    def _is_application(self, thread: threading.Thread) -> bool:
        """Return whether the thread runs the application's code. `function` is the target of a `Timer`."""
        code = getattr(thread, "_target", None) or getattr(thread, "function", None) or type(thread)
        code = code.func if isinstance(code, functools.partial) else code
        return str(getattr(code, "__module__", "")).partition(".")[0] in self._packages
