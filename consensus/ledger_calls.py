"""Sends operations to the Raft thread, combines their results, and repeats calls with an unknown outcome.

An *operation* is a command for the ledger, together with the decoder of its answer. A call has an unknown outcome if it
was proposed but not answered in time. Repeating it under its call ID takes effect at most once.

A call with more keys than fit in one log entry is sent in parts, which may end differently. The call is refused only if
every part was refused. If some parts failed and others took effect or may have, its outcome is unknown. Repeating such
a call resends the unknown parts under their own IDs and the refused parts as new calls.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

from quorate.consensus import arguments
from quorate.consensus.errors import ConsensusError, OutcomeUnknown, Refused
from quorate.consensus.operations import Operation
from quorate.consensus.replica.group_commit import Call
from quorate.consensus.replica.wakeups import Waiter, WakeupChains

Answer = TypeVar("Answer")
Item = TypeVar("Item")
STALLED_AFTER_S = 1.0  # if a call is this long past its deadline, the Raft thread is assumed to be stalled
STALLED = "the Raft thread of this node is stalled, possibly by a slow disk: the call may or may not take effect"
UNKNOWN_CALLS_MAX = 1024  # the number of calls with an unknown outcome that are remembered for `repeat`

Send = Callable[[Call, str | None], None]  # `RaftThread.call`
Repeat = Callable[[str, float], Future[Any]]  # takes the call ID and timeout_s


class LedgerCalls:
    """A thread-safe tracker of calls. `send` must end every call exactly once, by its deadline."""

    def __init__(self, send: Send, wakeups: WakeupChains) -> None:
        self._send = send
        self._wakeups = wakeups
        self._lock = threading.Lock()
        self._unknown: OrderedDict[str, Repeat] = OrderedDict()  # by call ID: the function that repeats the call
        self._joined_ids = itertools.count(1)

    def ask(self, operation: Operation[Answer], timeout_s: float) -> Answer:
        """Send an operation and wait for its answer.

        This costs a tenth as much as `start`, because it needs no future and decodes the answer on the caller's thread.
        """
        waiter, timeout_s = Waiter(), arguments.timeout(timeout_s)

        def end(raw: Any, error: ConsensusError | None) -> None:
            waiter.answer, waiter.error = raw, error
            self._wakeups.ended(waiter)

        self._send(self._call(operation, end, timeout_s), None)
        if not waiter.wait(timeout_s + STALLED_AFTER_S):
            raise OutcomeUnknown(STALLED)
        error = waiter.error
        if error is None:
            return operation.read(waiter.answer)
        self._remember_single(operation, error)
        raise error

    def ask_all(self, operations: Sequence[Operation[list[Item]]], timeout_s: float) -> list[Item]:
        """Send the operations, wait, and return their answers concatenated in order."""
        if len(operations) == 1:
            return self.ask(operations[0], timeout_s)
        return result(self.start_all(operations, timeout_s), timeout_s)

    def ask_each(self, operations: Sequence[Operation[Answer]], timeout_s: float) -> list[Answer | ConsensusError]:
        """Send independent operations, wait for all with a single wakeup, and return each one's answer or error."""
        timeout_s, all_ended = arguments.timeout(timeout_s), threading.Event()
        ended: dict[int, Any] = {}

        def end(index: int, raw: Any, error: ConsensusError | None) -> None:
            ended[index] = raw if error is None else error
            if len(ended) == len(operations):
                all_ended.set()

        for index, operation in enumerate(operations):
            self._send(self._call(operation, partial(end, index), timeout_s), None)
        if operations:
            all_ended.wait(timeout_s + STALLED_AFTER_S)
        stalled = OutcomeUnknown(STALLED)
        return [
            raw if isinstance(raw := ended.get(index, stalled), ConsensusError) else operation.read(raw)
            for index, operation in enumerate(operations)
        ]

    def start(self, operation: Operation[Answer], timeout_s: float, call_id: str | None = None) -> Future[Answer]:
        """Send an operation and return a future. Pass `call_id` to repeat a call whose outcome is unknown."""
        future: Future[Answer] = Future()

        def end(raw: Any, error: ConsensusError | None) -> None:
            if not future.set_running_or_notify_cancel():
                return
            if error is not None:
                self._remember_single(operation, error)
                future.set_exception(error)
                return
            try:
                answer = operation.read(raw)
            except Exception as fault:  # a bug in decoding must not kill the Raft thread
                future.set_exception(fault)
            else:
                future.set_result(answer)

        self._send(self._call(operation, end, arguments.timeout(timeout_s)), call_id)
        return future

    @staticmethod
    def _call(operation: Operation[Any], end: Callable[[Any, ConsensusError | None], None], timeout_s: float) -> Call:
        return Call(
            command=operation.command,
            end=end,
            deadline=time.monotonic() + timeout_s,
            size_bytes=operation.size_bytes,
            needs_session=operation.needs_session,
            is_membership_change=operation.is_membership_change,
            urgent=operation.urgent,
            mergeable=operation.mergeable,
        )

    def start_all(self, operations: Sequence[Operation[list[Item]]], timeout_s: float) -> Future[list[Item]]:
        """Send the operations and return a future of their answers, concatenated in order."""
        if len(operations) == 1:
            return self.start(operations[0], timeout_s)
        return self.join(operations, [self.start(operation, timeout_s) for operation in operations])

    def join(
        self, operations: Sequence[Operation[list[Item]]], parts: Sequence[Future[list[Item]]]
    ) -> Future[list[Item]]:
        """Return a future that ends when all `parts` have, with their answers concatenated in order."""
        joined: Future[list[Item]] = Future()
        open_parts = itertools.count(len(parts) - 1, -1)  # counts down to 0 for the last part; `next` is atomic

        def part_done(_: Future[list[Item]]) -> None:
            if next(open_parts) > 0 or not joined.set_running_or_notify_cancel():
                return
            error = self._combined_error(operations, parts)
            if error is not None:
                joined.set_exception(error)
            else:
                joined.set_result([answer for part in parts for answer in part.result()])

        if not parts:
            joined.set_result([])
        for part in parts:
            part.add_done_callback(part_done)
        return joined

    def repeat(self, call_id: str, timeout_s: float) -> Future[Any]:
        """Repeat a call whose outcome is unknown. The future fails if the call is no longer remembered."""
        with self._lock:
            repeat = self._unknown.get(call_id)
        if repeat is None:
            future: Future[Any] = Future()
            future.set_exception(
                OutcomeUnknown(
                    f"call {call_id} is not known in this process and cannot be repeated: read the current state instead"
                )
            )
            return future
        return repeat(call_id, timeout_s)

    def _combined_error(
        self, operations: Sequence[Operation[list[Item]]], parts: Sequence[Future[list[Item]]]
    ) -> BaseException | None:
        """Return the error of a call whose parts have all ended, or `None` if they all succeeded."""
        errors = [part.exception() for part in parts]
        failed = [error for error in errors if error is not None]
        if not failed:
            return None
        unexpected = next((error for error in failed if not isinstance(error, (Refused, OutcomeUnknown))), None)
        if unexpected is not None:
            return unexpected
        if len(failed) == len(parts) and all(isinstance(error, Refused) for error in failed):
            return failed[0]
        call_id = None
        # The call can be repeated only if each failed part had no effect or has an ID of its own.
        if all(isinstance(error, Refused) or getattr(error, "call_id", None) for error in failed):
            call_id = f"joined-{next(self._joined_ids)}"
            self._remember(call_id, lambda _, timeout_s: self._repeat_parts(operations, parts, timeout_s))
        return OutcomeUnknown(
            f"{len(failed)} of {len(parts)} parts of this call failed; the first error: {failed[0]}", call_id
        )

    def _repeat_parts(
        self, operations: Sequence[Operation[list[Item]]], parts: Sequence[Future[list[Item]]], timeout_s: float
    ) -> Future[list[Item]]:
        """Resend the failed parts of a call, and join them with those that succeeded."""
        repeated_parts: list[Future[list[Item]]] = []
        for operation, part in zip(operations, parts, strict=True):
            match part.exception():
                case None:
                    repeated_parts.append(part)
                case OutcomeUnknown(call_id=str(part_id)):
                    repeated_parts.append(self.start(operation, timeout_s, part_id))
                case _:  # refused, so it had no effect and is sent as a new call
                    repeated_parts.append(self.start(operation, timeout_s))
        return self.join(operations, repeated_parts)

    def _remember_single(self, operation: Operation[Any], error: ConsensusError) -> None:
        """Remember how to repeat a one-part call, if its outcome is unknown and it has an ID."""
        if isinstance(error, OutcomeUnknown) and error.call_id is not None:
            self._remember(error.call_id, lambda call_id, timeout_s: self.start(operation, timeout_s, call_id))

    def _remember(self, call_id: str, repeat: Repeat) -> None:
        with self._lock:
            self._unknown[call_id] = repeat
            self._unknown.move_to_end(call_id)
            if len(self._unknown) > UNKNOWN_CALLS_MAX:
                self._unknown.popitem(last=False)


def result(future: Future[Answer], timeout_s: float) -> Answer:
    """Wait for a result. If it is a second overdue, assume that the Raft thread is stalled, perhaps on disk."""
    try:
        return future.result(arguments.timeout(timeout_s) + STALLED_AFTER_S)
    except TimeoutError as error:
        raise OutcomeUnknown(STALLED) from error


async def aresult(future: Future[Answer], timeout_s: float) -> Answer:
    try:
        return await asyncio.wait_for(asyncio.wrap_future(future), arguments.timeout(timeout_s) + STALLED_AFTER_S)
    except TimeoutError as error:
        raise OutcomeUnknown(STALLED) from error
