"""Single submits of many callers as few calls: while one call is on the wire, callers that come meanwhile join the next (shell).

A call costs both ends about a millisecond of threads waking one another, a task within it a few microseconds. So a thousand single submits
a second would fill a node, and a hundred calls of ten do not. No call waits for others: a lone caller's call leaves at once.
Callers bring their own thread: one of those that wait carries the call for all, then the newest does, as it has the most time left. Each
leaves when its own time is over, and is told the key of its task if it may be stored.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.task import NewTask, Submitted

GATHERED_TASKS_MAX = 1000  # one message
CARRIER_S = 0.1  # its answer says more than our time-out


class SendBatch(Protocol):
    """Answers each task. `told` is called with their keys, before they are sent."""

    def __call__(
        self, tasks: Sequence[NewTask], timeout_s: float, told: Callable[[Sequence[int]], None]
    ) -> list[Submitted]: ...


class AsyncSendBatch(Protocol):
    async def __call__(
        self, tasks: Sequence[NewTask], timeout_s: float, told: Callable[[Sequence[int]], None]
    ) -> list[Submitted]: ...


class _Caller:
    __slots__ = ("answer", "baton", "carries", "key", "task", "until")

    def __init__(self, task: NewTask, timeout_s: float) -> None:
        self.task, self.key = task, task.key
        self.until = time.monotonic() + timeout_s
        self.answer: Submitted | None = None
        self.carries = False  # it is its turn
        self.baton = threading.Lock()  # released when there is an answer, or when it is this caller's turn to carry
        self.baton.acquire()


class SubmitBatcher:
    """For threads. What `send` raises is told to all who were in that call."""

    def __init__(self, send: SendBatch, timeout_s: float) -> None:
        self._send, self._timeout_s = send, timeout_s
        self._lock = threading.Lock()
        self._waiting: list[_Caller] = []
        self._on_the_wire = False

    def submit(self, task: NewTask) -> Submitted:
        mine = _Caller(task, self._timeout_s)
        try:
            with self._lock:
                self._waiting.append(mine)
                mine.carries = not self._on_the_wire
                self._on_the_wire = True
            if not mine.carries and not mine.baton.acquire(timeout=self._timeout_s):
                self._leave(mine)
                return mine.answer or _too_late(mine.key)
            if mine.answer is None:
                self._carry(mine)
        except BaseException:  # a signal's handler raised: the next must not wait for this caller
            self._leave(mine)
            raise
        assert mine.answer is not None
        return mine.answer

    def _leave(self, mine: _Caller) -> None:
        with self._lock:
            if mine not in self._waiting:
                return
            self._waiting.remove(mine)
            if not mine.carries:
                return
            appointed = self._appoint()
        if appointed is not None:
            appointed.baton.release()

    def _appoint(self) -> _Caller | None:
        """Under the lock."""
        appointed = self._waiting[-1] if self._waiting else None
        self._on_the_wire = appointed is not None
        if appointed is not None:
            appointed.carries = True
        return appointed

    def _carry(self, mine: _Caller) -> None:
        with self._lock:  # `mine` is the last that waits: it came to an empty line, or was appointed
            batch, self._waiting = self._waiting[-GATHERED_TASKS_MAX:], self._waiting[:-GATHERED_TASKS_MAX]
        cut_short = Submitted(
            key=0, error="the request that contained this task was interrupted: submit again", code="unavailable"
        )
        answers: Sequence[Submitted] = [cut_short] * len(batch)
        try:
            left_s = max(0.0, mine.until - time.monotonic())
            answers = self._send([caller.task for caller in batch], left_s, lambda keys: _note_keys(batch, keys))
        except QuorateError as error:
            answers = [answer_of_error(error)] * len(batch)
        finally:
            for caller, answer in zip(batch, answers, strict=True):
                caller.answer = answer
            with self._lock:
                appointed = self._appoint()
            for caller in batch:
                if caller is not mine:
                    caller.baton.release()
            if appointed is not None:
                appointed.baton.release()


class _AsyncCaller:
    __slots__ = ("answer", "key", "task")

    def __init__(self, task: NewTask) -> None:
        self.task, self.key = task, task.key
        self.answer: asyncio.Future[Submitted] = asyncio.get_running_loop().create_future()


class AsyncSubmitBatcher:
    """The same for one asyncio loop; a task of its own carries while callers wait."""

    def __init__(self, send: AsyncSendBatch, timeout_s: float) -> None:
        self._send, self._timeout_s = send, timeout_s
        self._waiting: list[_AsyncCaller] = []
        self._carrier: asyncio.Task[None] | None = None

    async def submit(self, task: NewTask) -> Submitted:
        mine = _AsyncCaller(task)
        self._waiting.append(mine)
        if self._carrier is None:
            self._carrier = asyncio.create_task(self._carry(), name="gathered-submits")
        try:
            async with asyncio.timeout(self._timeout_s + CARRIER_S):
                return await mine.answer
        except TimeoutError:
            if mine in self._waiting:
                self._waiting.remove(mine)
            return _too_late(mine.key)

    async def close(self) -> None:
        """Callers that still wait are told that its call was cut short."""
        if self._carrier is not None:
            self._carrier.cancel()
            await asyncio.gather(self._carrier, return_exceptions=True)

    async def _carry(self) -> None:
        batch: list[_AsyncCaller] = []
        try:
            while self._waiting:
                batch, self._waiting = (self._waiting[:GATHERED_TASKS_MAX], self._waiting[GATHERED_TASKS_MAX:])
                try:
                    tasks = [one.task for one in batch]
                    told = partial(_note_keys, batch)
                    answers: Sequence[Submitted] = await self._send(tasks, self._timeout_s, told)
                except Exception as error:
                    answers = [answer_of_error(error)] * len(batch)
                for one, answer in zip(batch, answers, strict=True):
                    if not one.answer.done():  # its caller may have been cancelled
                        one.answer.set_result(answer)
        finally:
            self._carrier = None
            for one in (*batch, *self._waiting):
                if not one.answer.done():
                    one.answer.cancel()
            self._waiting = []


def _note_keys(batch: Sequence[_Caller | _AsyncCaller], keys: Sequence[int]) -> None:
    for caller, key in zip(batch, keys, strict=True):
        caller.key = key


def _too_late(key: int) -> Submitted:
    stored = "the task may have been stored" if key else "the task was not sent"
    return Submitted(key=key, error=f"no node answered in time: {stored}", code="unavailable")


def answer_of_error(error: Exception) -> Submitted:
    """`submit_tasks` tells of full lanes in its answers. What is no error of ours comes from a value that cannot be sent."""
    if isinstance(error, QuorateError):
        return Submitted(key=0, error=str(error), code="invalid" if isinstance(error, Refused) else "unavailable")
    return Submitted(key=0, error=f"a task in this request cannot be encoded: {error!r}", code="invalid")
