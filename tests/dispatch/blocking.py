"""Runs production code that blocks, such as the attachment of a worker, in virtual time.

Each call has a thread, but only one thread runs at any moment, so a seed still determines its run.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from quorate.consensus import OutcomeUnknown

if TYPE_CHECKING:
    from tests.dispatch.world import Process, World


class _Abandoned(BaseException):
    """Ends a call that is still waiting when the run is over."""


class _Call(threading.Thread):
    def __init__(self, action: Callable[[], object], process: Process) -> None:
        super().__init__(name="simulated call", daemon=True)
        self.action, self.process = action, process
        self.may_run, self.has_yielded = threading.Semaphore(0), threading.Semaphore(0)
        self.error: BaseException | None = None
        self.waits, self.is_over = 0, False

    def run(self) -> None:
        self.may_run.acquire()
        try:
            with suppress(_Abandoned):
                self.action()
        except BaseException as error:
            self.error = error
        self.is_over = True
        self.has_yielded.release()


class Blocking:
    """`sleep`, `polling` and `result` may be used only inside an action of `start`."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._calls: list[_Call] = []
        self._is_closed = False

    def start(self, action: Callable[[], object], process: Process) -> None:
        self._calls.append(call := _Call(action, process))
        call.start()
        self._resume(call)

    def close(self) -> None:
        self._is_closed = True
        for call in list(self._calls):
            self._resume(call)

    def sleep(self, delay_s: float) -> None:
        self._wait(delay_s, Future())

    def polling(self, timeout_s: float, interval_s: float) -> Iterator[None]:
        deadline_s = self._world.now + timeout_s
        yield
        while self._world.now < deadline_s:
            self.sleep(interval_s)
            yield

    def result(self, future: Future[Any], timeout_s: float) -> Any:
        self._wait(timeout_s, future)
        if not future.done():
            raise OutcomeUnknown("timed out", None)
        return future.result()

    def _wait(self, timeout_s: float, future: Future[Any]) -> None:
        call, world = threading.current_thread(), self._world
        assert isinstance(call, _Call)
        waits = call.waits

        def resume() -> None:
            if call.waits == waits:
                self._resume(call)

        world.after(timeout_s, resume, call.process)
        future.add_done_callback(lambda _: world.after(0.0, resume, call.process))
        call.has_yielded.release()
        call.may_run.acquire()
        if self._is_closed:
            raise _Abandoned

    def _resume(self, call: _Call) -> None:
        call.waits += 1
        call.may_run.release()
        call.has_yielded.acquire()
        if call.is_over:
            self._calls.remove(call)
            call.join()
        if call.error is not None:
            raise call.error
