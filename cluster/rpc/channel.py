"""The client side of gRPC: calls to one node, for threads and for asyncio.

`call` raises `Unavailable` (try another node), `Exhausted` (try later) or `Refused` (the request is invalid). A call
that raised `Unavailable` may still have taken effect, so a submit must be repeated with the same keys. With a
`Fallback`, a call fails early if its node is silent (`liveness.py`).

Submits and waits use the node's *submit port* when possible, a cheaper protocol for their messages (`submit_links.py`).
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections.abc import Coroutine
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar

import grpc
import grpc.aio

from quorate.cluster.rpc.caller_errors import TimedOut, error_of, may_be_tls_failure, timed_out
from quorate.cluster.rpc.connections import PROBE, Connections, OpenChannel, grpcio_channel, tls_problem
from quorate.cluster.rpc.liveness import LONG_REQUEST_S, Liveness
from quorate.cluster.rpc.probe_threads import start_probe_thread
from quorate.cluster.rpc.submit_links import METHODS, AsyncSubmitLinks, SubmitLinks
from quorate.cluster.values.errors import QuorateError, Unavailable
from quorate.node_probes import Fallback

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access

PROBE_S = 5.0  # longer than the connect timeout, so that a failure to connect is reported as such
CHECK_EVERY_S = 0.05  # while waiting for a node that may be silent

Result = TypeVar("Result")


class Channels:
    """Blocking, thread-safe calls with the credentials in `access`. Under gevent, a call blocks only its greenlet.

    The channels are those of grpcio, unless `open_channel` is given (`socket_channel.py`).
    """

    def __init__(self, access: Access | None = None, open_channel: OpenChannel | None = None) -> None:
        self._uses_grpcio = open_channel is None
        if open_channel is None:
            _enable_gevent()
            open_channel = partial(grpcio_channel, grpc)
        self._access = access
        self._connections = Connections(open_channel, access, lambda channel: channel.close())
        self._submits = SubmitLinks(access)
        self._liveness = Liveness(self._start_probe)
        self._lock = threading.Lock()  # guards `_liveness`

    def call(self, address: str, method: str, request: Any, timeout_s: float, fallback: Fallback | None = None) -> Any:
        """Call the RPC `method` on the node at `address`. A submit or a wait tries the submit port first."""
        deadline = time.monotonic() + timeout_s
        if fallback is not None:
            self._await_answer(address, fallback, deadline)
        try:
            if method not in METHODS:
                return self._call(address, method, request, _left_s(deadline), fallback)
            answer = self._submits.call(address, request, _left_s(deadline))
            if answer is None:
                answer = self._call(address, method, request, _left_s(deadline), fallback)
                self._submits.learn(address, answer)  # a gRPC response advertises the submit port
            return answer
        except Unavailable as error:
            if isinstance(error, TimedOut):
                self._connections.timed_out(address, timeout_s)
            with self._lock:
                self._liveness.forget(address)
            raise

    def _await_answer(self, address: str, fallback: Fallback, deadline: float) -> None:
        """Return once the node has answered a probe. Raises `Unavailable`."""
        with self._lock:
            if self._liveness.has_answered(address):
                return
            probe = self._liveness.probe(address, time.monotonic())
        while not probe.done():
            with self._lock:
                self._liveness.check(address, fallback, time.monotonic())
            if not (left_s := _left_s(deadline)):
                raise timed_out(address)
            wait([probe], min(CHECK_EVERY_S, left_s))
        if (error := probe.result()) is not None:
            raise error

    def _start_probe(self, address: str) -> Future[Unavailable | None]:
        probe: Future[Unavailable | None] = Future()

        def send() -> None:
            failure = None
            try:
                self.call(address, PROBE, b"", PROBE_S)
            except QuorateError as error:
                failure = _unless_answered(error)
            finally:
                probe.set_result(failure)

        start_probe_thread(send, self._connections.interrupt_probes if self._uses_grpcio else None)
        return probe

    def _call(self, address: str, method: str, request: Any, timeout_s: float, fallback: Fallback | None) -> Any:
        try:
            with self._connections.method(address, method) as send:
                if fallback is None or timeout_s <= LONG_REQUEST_S:
                    return send(request, timeout=timeout_s, metadata=_headers(self._access))
                return self._watch(
                    send.future(request, timeout=timeout_s, metadata=_headers(self._access)), address, fallback
                )
        except grpc.RpcError as error:
            cause = tls_problem(address, self._access) if may_be_tls_failure(error) else None
            raise error_of(address, error, cause) from None
        except ValueError as error:  # another thread has closed the channel, or the TLS files are unusable
            raise Unavailable(f"{address}: {error}") from None

    def _watch(self, pending: Any, address: str, fallback: Fallback) -> Any:
        """Return the response to a long request, or cancel it if its node becomes silent."""
        try:
            while True:
                with suppress(grpc.FutureTimeoutError):
                    return pending.result(CHECK_EVERY_S)
                with self._lock:
                    self._liveness.check_pending(address, fallback, time.monotonic())
        finally:
            pending.cancel()

    def close(self) -> None:
        for channel in self._connections.take_all():
            channel.close()
        self._submits.close()


class AsyncChannels:
    """The asyncio version of `Channels`. Each event loop has its own channels.

    A channel refers to its loop, so the garbage collector frees neither. The channels of closed loops are released when
    another loop makes its first call.
    """

    def __init__(self, access: Access | None = None) -> None:
        self._access = access
        self._by_loop: dict[asyncio.AbstractEventLoop, _LoopChannels] = {}

    async def call(
        self, address: str, method: str, request: Any, timeout_s: float, fallback: Fallback | None = None
    ) -> Any:
        loop = asyncio.get_running_loop()
        if (channels := self._by_loop.get(loop)) is None:
            channels = self._by_loop[loop] = _LoopChannels(self._access)
            await self._release_closed_loops()
        return await channels.call(address, method, request, timeout_s, fallback)

    async def close(self) -> None:
        """Close the channels of the running event loop, and those of closed loops."""
        if (channels := self._by_loop.pop(asyncio.get_running_loop(), None)) is not None:
            await channels.close()
        await self._release_closed_loops()

    async def _release_closed_loops(self) -> None:
        for loop in self._by_loop.copy():  # other threads add and remove loops too
            if loop.is_closed() and (channels := self._by_loop.pop(loop, None)) is not None:
                await channels.release()


class _LoopChannels:
    """The calls of one event loop. The methods correspond to those of `Channels`."""

    def __init__(self, access: Access | None) -> None:
        self._access = access
        self._connections = Connections(partial(grpcio_channel, grpc.aio), access, self._close_later)
        self._submits = AsyncSubmitLinks(access)
        self._liveness = Liveness(self._start_probe)
        self._probing: set[asyncio.Task[Unavailable | None]] = set()
        self._closing: set[asyncio.Task[None]] = set()

    async def call(
        self, address: str, method: str, request: Any, timeout_s: float, fallback: Fallback | None = None
    ) -> Any:
        deadline = time.monotonic() + timeout_s
        if fallback is not None:
            await self._await_answer(address, fallback, deadline)
        try:
            if method not in METHODS:
                return await self._call(address, method, request, _left_s(deadline), fallback)
            answer = await self._submits.call(address, request, _left_s(deadline))
            if answer is None:
                answer = await self._call(address, method, request, _left_s(deadline), fallback)
                self._submits.learn(address, answer)
            return answer
        except Unavailable as error:
            if isinstance(error, TimedOut):
                self._connections.timed_out(address, timeout_s)
            self._liveness.forget(address)
            raise

    async def _await_answer(self, address: str, fallback: Fallback, deadline: float) -> None:
        if self._liveness.has_answered(address):
            return
        probe = self._liveness.probe(address, time.monotonic())
        while not probe.done():
            self._liveness.check(address, fallback, time.monotonic())
            if not (left_s := _left_s(deadline)):
                raise timed_out(address)
            await asyncio.wait([probe], timeout=min(CHECK_EVERY_S, left_s))
        if (error := probe.result()) is not None:
            raise error

    def _start_probe(self, address: str) -> asyncio.Future[Unavailable | None]:
        probe: asyncio.Future[Unavailable | None] = asyncio.get_running_loop().create_future()

        async def send() -> Unavailable | None:
            try:
                await self.call(address, PROBE, b"", PROBE_S)
            except QuorateError as error:
                return _unless_answered(error)
            return None

        def ended(task: asyncio.Task[Unavailable | None]) -> None:
            probe.set_result(Unavailable(f"{address}: the client was closed") if task.cancelled() else task.result())

        _spawn(send(), "quorate-probe", self._probing).add_done_callback(ended)
        return probe

    async def _call(self, address: str, method: str, request: Any, timeout_s: float, fallback: Fallback | None) -> Any:
        try:
            with self._connections.method(address, method) as send:
                pending = send(request, timeout=timeout_s, metadata=_headers(self._access))
                if fallback is None or timeout_s <= LONG_REQUEST_S:
                    return await pending
                return await self._watch(asyncio.ensure_future(pending), address, fallback)
        except grpc.RpcError as error:
            cause = await asyncio.to_thread(tls_problem, address, self._access) if may_be_tls_failure(error) else None
            raise error_of(address, error, cause) from None

    async def _watch(self, pending: asyncio.Future[Any], address: str, fallback: Fallback) -> Any:
        try:
            while True:
                await asyncio.wait([pending], timeout=CHECK_EVERY_S)
                if pending.done():
                    return pending.result()
                self._liveness.check_pending(address, fallback, time.monotonic())
        finally:
            pending.cancel()

    def _close_later(self, channel: Any) -> None:
        _spawn(channel.close(), "quorate-close", self._closing)

    async def close(self) -> None:
        await self._submits.close()
        for task in self._probing:
            task.cancel()
        await asyncio.gather(*self._probing, *self._closing, return_exceptions=True)
        for channel in self._connections.take_all():
            await channel.close()

    async def release(self) -> None:
        """Close the gRPC channels from another event loop, after their own has been closed."""
        for channel in self._connections.take_all():
            with suppress(RuntimeError):  # a closed loop cannot cancel a call that was left pending
                await channel.close()


def _spawn(work: Coroutine[Any, Any, Result], name: str, running: set[asyncio.Task[Result]]) -> asyncio.Task[Result]:
    """Start a task, which is in `running` until it ends."""
    task = asyncio.create_task(work, name=name)
    running.add(task)
    task.add_done_callback(running.discard)
    return task


def _left_s(deadline: float) -> float:
    return max(0.0, deadline - time.monotonic())


def _unless_answered(error: QuorateError) -> Unavailable | None:
    """Return the error of a probe, or None for a refusal, which shows that the node is alive."""
    return error if isinstance(error, Unavailable) else None


def _enable_gevent() -> None:
    """Enable gRPC's gevent support if gevent is active. gRPC waits in C, so a call would block all greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_module_patched("threading"):
        import_module("grpc.experimental.gevent").init_gevent()


def _headers(access: Access | None) -> tuple[tuple[str, str], ...] | None:
    """Return the metadata for one call. It is not cached, because the token's file may change."""
    return None if access is None else access.headers()
