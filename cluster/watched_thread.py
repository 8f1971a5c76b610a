"""Named threads that stop within a deadline and report the exception that kills them.

A part whose work is one loop derives from one of these classes, and passes its loop as `run`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

STOP_S = 10.0

Failed = Callable[[BaseException], None]  # receives the exception that has killed a thread
Wake = Callable[[], None]


def report_thread_crashes(failed: Failed) -> None:
    """Call `failed` for an uncaught exception in any thread, including those of libraries.

    Otherwise a process whose server thread has died would look alive but answer no requests.
    """

    def hook(args: threading.ExceptHookArgs) -> None:
        threading.__excepthook__(args)
        if args.exc_value is not None and not isinstance(args.exc_value, SystemExit):
            failed(args.exc_value)

    threading.excepthook = hook


class WatchedThread:
    """A thread whose `run` returns when `stopping` is set. If `run` raises, `failed` is called with the error.

    `stop` calls `wake` to interrupt the thread's wait, and by default waits up to `stop_s` for its end.
    """

    def __init__(
        self, name: str, run: Callable[[], None], failed: Failed, wake: Wake = lambda: None, stop_s: float = STOP_S
    ) -> None:
        self._target = run
        self._on_failure = failed
        self._interrupt = wake
        self._stop_s = stop_s
        self.stopping = threading.Event()
        self._thread = threading.Thread(target=self._run_and_report, name=name, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def is_alive(self) -> bool:
        return self._thread.is_alive()

    def stop(self, timeout_s: float | None = None) -> None:
        """Set `stopping`, and wait for the thread to end. The thread need not have been started."""
        self.stopping.set()
        self._interrupt()
        if self._thread.is_alive():
            self._thread.join(self._stop_s if timeout_s is None else timeout_s)

    def _run_and_report(self) -> None:
        try:
            self._target()
        except BaseException as error:
            self._on_failure(error)


class OnDemandThread:
    """A watched thread that exists only while it has work. `run` returns when it is idle or `stopping` is set."""

    def __init__(self, name: str, run: Callable[[], None], failed: Failed) -> None:
        self._name = name
        self._target = run
        self._on_failure = failed
        self.stopping = threading.Event()
        self._lock = threading.Lock()
        self._thread: WatchedThread | None = None
        self._is_wanted = False  # whether `start` was called since `run` last began

    def start(self) -> None:
        """Call `run` soon, or once more if it is running now. Any thread may call this, any number of times."""
        with self._lock:
            self._is_wanted = True
            if self._thread is None:
                thread = WatchedThread(self._name, self._run_while_wanted, self._on_failure)
                thread.start()
                self._thread = thread

    def stop(self, timeout_s: float = STOP_S) -> None:
        self.stopping.set()
        with self._lock:
            thread = self._thread
        if thread is not None:
            thread.stop(timeout_s)

    def _run_while_wanted(self) -> None:
        while True:
            with self._lock:
                if not self._is_wanted:
                    self._thread = None
                    return
                self._is_wanted = False
            self._target()
