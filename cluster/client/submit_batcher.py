"""Batches concurrent single submits: callers that arrive while a request is in flight share the next one (shell).

A request costs both ends about a millisecond of thread wakeups, but each task in it only a few microseconds. Without
batching, a thousand submits per second would saturate a node. No request waits for more callers, so a lone submit is
sent immediately.

There is no background thread. One caller *carries* the batch, which means that it sends it for all. The newest waiting
caller carries the next batch, because it has the most time left. Each caller returns at its own deadline, with its
task's key if the task may have been stored.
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

GATHERED_TASKS_MAX = 1000  # the limit of one message
CARRIER_S = 0.1  # extra wait, because the carrier's answer is more informative than a timeout


class SendBatch(Protocol):
    """Sends tasks and returns one answer per task. `told` is called with their keys before they are sent."""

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
        self.carries = False  # whether this caller is to send the next batch
        self.baton = threading.Lock()  # released when there is an answer, or when it is this caller's turn to carry
        self.baton.acquire()


class SubmitBatcher:
    """Batches the submits of threads. A `QuorateError` from `send` becomes the answer of every caller in the batch."""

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
        except BaseException:  # such as from a signal handler; other callers must not wait for this one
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
        """Choose the newest waiting caller to carry the next batch. The lock must be held."""
        appointed = self._waiting[-1] if self._waiting else None
        self._on_the_wire = appointed is not None
        if appointed is not None:
            appointed.carries = True
        return appointed

    def _carry(self, mine: _Caller) -> None:
        with self._lock:  # batch from the end: `mine` was the newest caller when it became the carrier
            batch, self._waiting = self._waiting[-GATHERED_TASKS_MAX:], self._waiting[:-GATHERED_TASKS_MAX]
        answers: Sequence[Submitted] = ()
        try:
            left_s = max(0.0, mine.until - time.monotonic())
            answers = self._send([caller.task for caller in batch], left_s, lambda keys: _note_keys(batch, keys))
        except QuorateError as error:
            answers = [answer_of_error(error)] * len(batch)
        finally:
            for caller, answer in zip(batch, answers or map(_interrupted, batch), strict=True):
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
    """Batches the submits of one event loop. A separate asyncio task sends the batches."""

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
        """Stop sending, and cancel the callers that are still waiting."""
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


def _interrupted(caller: _Caller) -> Submitted:
    """Return the answer for a task whose carrier was interrupted. It has the key, because the task may be stored."""
    error = "the request that contained this task was interrupted: submit again"
    return Submitted(key=caller.key, error=error, code="unavailable")


def _too_late(key: int) -> Submitted:
    stored = "the task may have been stored" if key else "the task was not sent"
    return Submitted(key=key, error=f"no node answered in time: {stored}", code="unavailable")


def answer_of_error(error: Exception) -> Submitted:
    """Turn the error of a whole request into an answer for each of its tasks.

    `Exhausted` does not occur here, because it is reported per task. Anything but a `QuorateError` comes from a value
    that cannot be encoded.
    """
    if isinstance(error, QuorateError):
        return Submitted(key=0, error=str(error), code="invalid" if isinstance(error, Refused) else "unavailable")
    return Submitted(key=0, error=f"a task in this request cannot be encoded: {error!r}", code="invalid")
