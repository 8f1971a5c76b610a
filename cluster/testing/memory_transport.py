"""Connects clients to an in-memory cluster by calling the server's code directly, without sockets.

Errors therefore have the same classes and messages as over gRPC. Each client gets a `Transport`, its set of I/O
functions.

The cluster has no workers, so tasks run inside the clients' calls, which have three phases:

1. If the call waits for tasks or counts them, those tasks may run first.
2. The server's code answers the call.
3. With `at_once=True` (*eager mode*), any tasks that are now due run, such as those that the call has just submitted.

`TaskRuns` decides which tasks run. Its methods return *steps*: generators that yield the tasks to run and the times to
sleep. `drive` carries out the steps for a blocking client, and `drive_awaited` for an asyncio client.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from threading import RLock
from typing import Any, cast

from quorate.cluster.client.submitting.submit_batcher import AsyncSendBatch, SendBatch, answer_of_error
from quorate.cluster.client.transport import Transport
from quorate.cluster.rpc.caller_errors import error_of_code
from quorate.cluster.rpc.key_runs import decode_runs
from quorate.cluster.rpc.operator_calls import CALLS
from quorate.cluster.server.call_errors import Aborted, DirectCall
from quorate.cluster.server.servicer import Servicer
from quorate.cluster.testing.memory_clock import MemoryClock
from quorate.cluster.testing.memory_cluster import MemoryCluster, SubmittedTask
from quorate.cluster.testing.task_runs import Steps, TaskRuns, drive, drive_awaited
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import NewTask, Submitted
from quorate.executor import Handler, PayloadError
from quorate.executor.internal_api import ParameterTypes, RunnableHandlers, decode_call, registered

ADDRESS = "memory:1"


class _DeclaredHandlers(Mapping[str, Handler]):
    """A live view of the handlers that are declared in this process."""

    def __getitem__(self, name: str) -> Handler:
        return RunnableHandlers()[name].declaration

    def __iter__(self) -> Any:
        return iter(registered())

    def __len__(self) -> int:
        return len(registered())


def _arguments_of(task: NewTask) -> tuple[list[Any], dict[str, Any]]:
    """Return a task's arguments as its handler receives them, converted to the annotated types."""
    args, kwargs, typed = decode_call(task.arguments)
    types = ParameterTypes(registered()[task.handler])
    with suppress(PayloadError):  # reported when the task runs, as in a real cluster
        types.convert(args, kwargs, typed)
    return args, kwargs


class MemoryTransports:
    """Owns one in-memory cluster, and creates a `Transport` to it for each client. Thread-safe."""

    address = ADDRESS

    def __init__(self, *, at_once: bool = False, now: datetime | None = None) -> None:
        self._clock = MemoryClock(now)
        self._lock = RLock()
        # Tests may share a database in which task keys (IDs) are recorded. Creating a task takes more than a
        # microsecond, so starting at the current time keeps the keys of successive clusters distinct.
        first_key = time.time_ns() // 1000
        self._cluster = MemoryCluster(
            _DeclaredHandlers(), now_ms=self._clock.wall_ms, arguments_of=_arguments_of, first_key=first_key
        )
        self._servicer = Servicer(cast(Any, self._cluster))
        self.runs = TaskRuns(self._cluster, self._clock, self._lock, at_once=at_once)

    def submitted(self) -> list[SubmittedTask]:
        with self._lock:
            return self._cluster.submitted

    def blocking(self, send: SendBatch, timeout_s: float, access: object, open_channel: object = None) -> Transport:
        """Return the transport for a blocking `Client`.

        `send` is the client's function that submits a batch, and `timeout_s` the timeout of one submit. An in-memory
        cluster ignores the other parameters.
        """

        def call(address: str, method: str, request: Any, timeout_s: float, fallback: object) -> Any:
            drive(self._steps_before(method, request))
            answer, due = self._answer(method, request, timeout_s)
            drive(self.runs.run_submitted(due))
            return answer

        def submit(task: NewTask) -> Submitted:
            """Send the task in its own batch, because an eager handler may submit again from inside this call."""
            try:
                return send([task], timeout_s, _ignore_keys)[0]
            except Exception as error:
                return answer_of_error(error)

        return Transport(
            call=call,
            submit=submit,
            pause=lambda pause_s: drive(self.runs.pause(pause_s)),
            clock=self._clock.monotonic,
            close=lambda: None,
        )

    def awaited(self, send: AsyncSendBatch, timeout_s: float, access: object) -> Transport:
        """Return the transport for an `AsyncClient`. The parameters are those of `blocking`."""

        async def call(address: str, method: str, request: Any, timeout_s: float, fallback: object) -> Any:
            await drive_awaited(self._steps_before(method, request))
            answer, due = self._answer(method, request, timeout_s)
            await drive_awaited(self.runs.run_submitted(due))
            return answer

        async def submit(task: NewTask) -> Submitted:
            try:
                return (await send([task], timeout_s, _ignore_keys))[0]
            except Exception as error:
                return answer_of_error(error)

        async def close() -> None: ...

        return Transport(
            call=call,
            submit=submit,
            pause=lambda pause_s: drive_awaited(self.runs.pause(pause_s)),
            clock=self._clock.monotonic,
            close=close,
        )

    def _steps_before(self, method: str, request: Any) -> Steps[None]:
        """Return the steps that run tasks before a call is answered, so that a waiting caller sees them finish."""
        match method:
            case "Wait":
                return self.runs.wait_for(request.keys, request.timeout_s)
            case "Log":
                return self.runs.wait_for_log(request.key, request.after, request.wait_s)
            case "Count":
                # Tasks that a handler submits normally run after it returns. If it asks how many of them have
                # finished, they must run now.
                key_ranges = decode_runs(request.runs)  # the request encodes its keys as ranges
                keys = [key for key_range in key_ranges for key in key_range]
                return self.runs.run_if_in_handler(keys)
            case _:
                return self.runs.run_if_in_handler(())  # no steps: other calls run no tasks first

    def _answer(self, method: str, request: Any, timeout_s: float) -> tuple[Any, list[int]]:
        """Return the response, and the keys that are now due to run in eager mode."""
        if method in CALLS and not hasattr(self._cluster, CALLS[method].function):
            raise Refused(
                f"{method} is not supported by the in-memory cluster, which has only tasks, schedules and a "
                "dead-letter queue; start a real cluster with `quorate up`"
            )
        with self._lock:
            call = DirectCall(timeout_s)
            try:
                answer = getattr(self._servicer, method)(request, call)
            except Aborted:
                raise error_of_code(ADDRESS, call.code, call.details, call.retry_after_s) from None
            return answer, self.runs.take_due()


def _ignore_keys(keys: Sequence[int]) -> None:
    """Ignore the assigned keys, which are needed only when a submit times out."""
