"""Batches concurrent single submits: callers that arrive while a request is in flight share the next one.

A request costs both ends about a millisecond of thread wakeups, but each task in it only a few microseconds. Without
batching, a thousand submits per second would saturate a node. No request waits for more callers, so a lone submit is
sent immediately.

The blocking batcher has no background thread. One of the callers, the *sender*, sends the batch for all of them. The
newest waiting caller sends the next batch, because it has the most time left. Each caller returns at its own deadline.
Its *answer* is a `Submitted`. If the task may have been stored, the answer has the task's key, with which a retry
creates no duplicate.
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

BATCH_TASKS_MAX = 1000  # the limit of one message
SENDER_GRACE_S = 0.1  # extra wait, because the sender's answer is more informative than a timeout


class SendBatch(Protocol):
    """Sends tasks and returns one answer per task. `on_keys_assigned` receives their keys before they are sent."""

    def __call__(
        self, tasks: Sequence[NewTask], timeout_s: float, on_keys_assigned: Callable[[Sequence[int]], None]
    ) -> list[Submitted]: ...


class AsyncSendBatch(Protocol):
    """The asyncio version of `SendBatch`."""

    async def __call__(
        self, tasks: Sequence[NewTask], timeout_s: float, on_keys_assigned: Callable[[Sequence[int]], None]
    ) -> list[Submitted]: ...


class _Caller:
    """A thread's call of `submit`. `key` is 0 until its task has a key."""

    __slots__ = ("answer", "deadline", "is_sender", "key", "task", "wakeup")

    def __init__(self, task: NewTask, timeout_s: float) -> None:
        self.task = task
        self.key = task.key
        self.deadline = time.monotonic() + timeout_s
        self.answer: Submitted | None = None
        self.is_sender = False  # whether this caller is to send the next batch
        self.wakeup = threading.Lock()  # released when there is an answer, or when it is this caller's turn to send
        self.wakeup.acquire()


class SubmitBatcher:
    """Batches the submits of threads. A `QuorateError` from `send` becomes the answer of every caller in the batch."""

    def __init__(self, send: SendBatch, timeout_s: float) -> None:
        self._send = send
        self._timeout_s = timeout_s
        self._lock = threading.Lock()
        self._waiting: list[_Caller] = []
        self._is_sending = False

    def submit(self, task: NewTask) -> Submitted:
        """Submit a task in the next batch, and block until it has an answer or the timeout passes."""
        this_caller = _Caller(task, self._timeout_s)
        try:
            with self._lock:
                self._waiting.append(this_caller)
                this_caller.is_sender = not self._is_sending
                self._is_sending = True
            # Unless this caller is the sender, sleep until it has an answer or becomes the sender. Give up on timeout.
            if not this_caller.is_sender and not this_caller.wakeup.acquire(timeout=self._timeout_s):
                self._leave(this_caller)
                return this_caller.answer or _timed_out(this_caller.key)
            if this_caller.answer is None:  # this caller is the sender
                self._send_waiting(this_caller)
        except BaseException:  # such as from a signal handler; other callers must not wait for this one
            self._leave(this_caller)
            raise
        assert this_caller.answer is not None
        return this_caller.answer

    def _leave(self, this_caller: _Caller) -> None:
        """Remove a caller that has given up. If it was to send the next batch, choose another sender."""
        with self._lock:
            if this_caller not in self._waiting:
                return
            self._waiting.remove(this_caller)
            if not this_caller.is_sender:
                return
            sender = self._choose_sender()
        if sender is not None:
            sender.wakeup.release()

    def _choose_sender(self) -> _Caller | None:
        """Choose the newest waiting caller to send the next batch. The lock must be held."""
        sender = self._waiting[-1] if self._waiting else None
        self._is_sending = sender is not None
        if sender is not None:
            sender.is_sender = True
        return sender

    def _send_waiting(self, this_caller: _Caller) -> None:
        """Send one batch as the sender, then wake its callers and the next sender."""
        with self._lock:  # take the newest callers, but start early enough to include `this_caller`
            first_of_newest = max(0, len(self._waiting) - BATCH_TASKS_MAX)
            first = min(first_of_newest, self._waiting.index(this_caller))
            batch = self._waiting[first : first + BATCH_TASKS_MAX]
            del self._waiting[first : first + BATCH_TASKS_MAX]
        answers: Sequence[Submitted] = ()
        try:
            remaining_s = max(0.0, this_caller.deadline - time.monotonic())
            answers = self._send([caller.task for caller in batch], remaining_s, lambda keys: _record_keys(batch, keys))
        except QuorateError as error:
            answers = [answer_of_error(error)] * len(batch)
        finally:
            # `answers` is empty if any other exception, such as `KeyboardInterrupt`, ended the request.
            for caller, answer in zip(batch, answers or map(_interrupted, batch), strict=True):
                caller.answer = answer
            with self._lock:
                sender = self._choose_sender()
            for caller in batch:
                if caller is not this_caller:
                    caller.wakeup.release()
            if sender is not None:
                sender.wakeup.release()


class _AsyncCaller:
    """A coroutine's call of `submit`. `key` is 0 until its task has a key."""

    __slots__ = ("answer", "key", "task")

    def __init__(self, task: NewTask) -> None:
        self.task = task
        self.key = task.key
        self.answer: asyncio.Future[Submitted] = asyncio.get_running_loop().create_future()


class AsyncSubmitBatcher:
    """Batches the submits of one event loop. A separate asyncio task sends the batches."""

    def __init__(self, send: AsyncSendBatch, timeout_s: float) -> None:
        self._send = send
        self._timeout_s = timeout_s
        self._waiting: list[_AsyncCaller] = []
        self._sender: asyncio.Task[None] | None = None

    async def submit(self, task: NewTask) -> Submitted:
        this_caller = _AsyncCaller(task)
        self._waiting.append(this_caller)
        if self._sender is None:
            self._sender = asyncio.create_task(self._send_waiting(), name="gathered-submits")
        try:
            async with asyncio.timeout(self._timeout_s + SENDER_GRACE_S):
                return await this_caller.answer
        except TimeoutError:
            if this_caller in self._waiting:
                self._waiting.remove(this_caller)
            return _timed_out(this_caller.key)

    async def close(self) -> None:
        """Stop sending, and cancel the callers that are still waiting."""
        if self._sender is not None:
            self._sender.cancel()
            await asyncio.gather(self._sender, return_exceptions=True)

    async def _send_waiting(self) -> None:
        """Send batches, oldest callers first, until none is waiting. If cancelled, cancel the unanswered callers."""
        batch: list[_AsyncCaller] = []
        try:
            while self._waiting:
                batch, self._waiting = (self._waiting[:BATCH_TASKS_MAX], self._waiting[BATCH_TASKS_MAX:])
                try:
                    tasks = [one.task for one in batch]
                    on_keys_assigned = partial(_record_keys, batch)
                    answers: Sequence[Submitted] = await self._send(tasks, self._timeout_s, on_keys_assigned)
                except Exception as error:
                    answers = [answer_of_error(error)] * len(batch)
                for one, answer in zip(batch, answers, strict=True):
                    if not one.answer.done():  # its caller may have been cancelled
                        one.answer.set_result(answer)
        finally:
            self._sender = None
            for one in (*batch, *self._waiting):
                if not one.answer.done():
                    one.answer.cancel()
            self._waiting = []


def _record_keys(batch: Sequence[_Caller | _AsyncCaller], keys: Sequence[int]) -> None:
    for caller, key in zip(batch, keys, strict=True):
        caller.key = key


def _interrupted(caller: _Caller) -> Submitted:
    """Return the answer for a task whose sender was interrupted. It has the key, because the task may be stored."""
    error = "the request that contained this task was interrupted: submit again"
    return Submitted(key=caller.key, error=error, code="unavailable")


def _timed_out(key: int) -> Submitted:
    stored = "the task may have been stored" if key else "the task was not sent"
    return Submitted(key=key, error=f"no node answered in time: {stored}", code="unavailable")


def answer_of_error(error: Exception) -> Submitted:
    """Turn the error of a whole request into an answer for each of its tasks.

    Backpressure (the error `Exhausted`) does not occur here, because it is reported per task. Anything but a
    `QuorateError` comes from a value that cannot be encoded.
    """
    if isinstance(error, QuorateError):
        return Submitted(key=0, error=str(error), code="invalid" if isinstance(error, Refused) else "unavailable")
    return Submitted(key=0, error=f"a task in this request cannot be encoded: {error!r}", code="invalid")
