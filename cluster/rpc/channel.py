"""The client side of gRPC: one lazily opened channel per address, for threads and for asyncio.

`call` raises `Unavailable` (try another node), `Exhausted` (try later) or `Refused` (the request is invalid). A call
that raised `Unavailable` may still have taken effect, so a submit must be repeated with the same keys.

Submits use the node's *submit port* when possible, a cheaper TCP protocol for the same messages (`submit_links.py`).
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from importlib import import_module
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import grpc
import grpc.aio

from quorate.cluster.rpc import quorate_pb2_grpc
from quorate.cluster.rpc.caller_errors import error_of
from quorate.cluster.rpc.submit_links import AsyncSubmitLinks, SubmitLinks
from quorate.cluster.values.errors import Unavailable
from quorate.executor.internal_api import CLIENT_OPTIONS

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access

OPTIONS = [
    ("grpc.initial_reconnect_backoff_ms", 100),  # a restarted node is found again within a second
    # Despite its name, this is the connect timeout. It is shorter than the timeout of one attempt of a call, so a
    # failure to connect is reported as such, and not as an expired deadline.
    ("grpc.min_reconnect_backoff_ms", 4000),
    ("grpc.max_reconnect_backoff_ms", 1000),
    *CLIENT_OPTIONS,
]


class _Credentials:
    """A client's credentials. Renewed files are loaded when a node cannot be reached with the old ones."""

    def __init__(self, access: Access | None) -> None:
        self.headers = None if access is None else access.headers()
        self._access = access
        self._contents = () if access is None else access.contents()

    def tls(self) -> grpc.ChannelCredentials | None:
        """Return the TLS credentials, if any. Raises `Unavailable` if the files have become unusable."""
        if self._access is None:
            return None
        from quorate.executor import ExecutorError  # imported late: most clients have no credentials

        try:
            return self._access.client()
        except ExecutorError as error:
            raise Unavailable(f"cannot use the API credentials: {error}") from None

    def connect(self, api: Any, address: str) -> tuple[Any, Any]:
        """Return a new channel and its stub. `api` is the module `grpc` or `grpc.aio`."""
        if (tls := self.tls()) is None:
            channel = api.insecure_channel(address, options=OPTIONS)
        else:
            channel = api.secure_channel(address, tls, options=OPTIONS)
        return channel, quorate_pb2_grpc.QuorateStub(channel)  # type: ignore[no-untyped-call]

    def is_renewed(self) -> bool:
        """Return whether the files have changed since this method last read them."""
        before, self._contents = self._contents, () if self._access is None else self._access.contents()
        return before != self._contents


class Channels:
    """Blocking, thread-safe calls with the credentials in `access`. Under gevent, a call blocks only its greenlet."""

    def __init__(self, access: Access | None = None) -> None:
        _enable_gevent()
        self._credentials = _Credentials(access)
        self._lock = threading.Lock()
        self._open: dict[str, tuple[Any, Any]] = {}  # the channel and its stub, by address
        self._submits = SubmitLinks(access)

    def call(self, address: str, method: str, request: Any, timeout_s: float) -> Any:
        """Call the RPC `method` on the node at `address`. A submit tries the submit port first."""
        if method != "Submit":
            return self._call(address, method, request, timeout_s)
        started_at = time.monotonic()
        answer = self._submits.submit(address, request, timeout_s)
        if answer is None:
            answer = self._call(address, method, request, max(0.0, timeout_s - (time.monotonic() - started_at)))
            self._submits.learn(address, answer)  # a gRPC response advertises the submit port
        return answer

    def _call(self, address: str, method: str, request: Any, timeout_s: float) -> Any:
        with self._lock:
            if address not in self._open:
                self._open[address] = self._credentials.connect(grpc, address)
            _, stub = self._open[address]
        try:
            return getattr(stub, method)(request, timeout=timeout_s, metadata=self._credentials.headers)
        except grpc.RpcError as error:
            translated = error_of(address, error)
            if isinstance(translated, Unavailable) and self._credentials.is_renewed():
                self.close()  # the next call opens a channel with the new credentials
            raise translated from None
        except ValueError as error:  # the channel was closed by another thread
            raise Unavailable(f"{address}: {error}") from None

    def close(self) -> None:
        with self._lock:
            for channel, _ in self._open.values():
                channel.close()
            self._open.clear()
        self._submits.close()


class AsyncChannels:
    """The asyncio version of `Channels`. Each event loop has its own channels, which end with the loop."""

    def __init__(self, access: Access | None = None) -> None:
        self._credentials = _Credentials(access)
        self._by_loop: WeakKeyDictionary[asyncio.AbstractEventLoop, dict[str, tuple[Any, Any]]] = WeakKeyDictionary()
        self._submits = AsyncSubmitLinks(access)

    async def call(self, address: str, method: str, request: Any, timeout_s: float) -> Any:
        if method != "Submit":
            return await self._call(address, method, request, timeout_s)
        started_at = time.monotonic()
        answer = await self._submits.submit(address, request, timeout_s)
        if answer is None:
            answer = await self._call(address, method, request, max(0.0, timeout_s - (time.monotonic() - started_at)))
            self._submits.learn(address, answer)
        return answer

    async def _call(self, address: str, method: str, request: Any, timeout_s: float) -> Any:
        opened = self._by_loop.setdefault(asyncio.get_running_loop(), {})
        if address not in opened:
            opened[address] = self._credentials.connect(grpc.aio, address)
        _, stub = opened[address]
        try:
            return await getattr(stub, method)(request, timeout=timeout_s, metadata=self._credentials.headers)
        except grpc.RpcError as error:
            translated = error_of(address, error)
            if isinstance(translated, Unavailable) and self._credentials.is_renewed():
                self._by_loop.clear()  # calls in progress finish on the old channels
            raise translated from None

    async def close(self) -> None:
        """Close the channels of the running event loop."""
        opened = self._by_loop.pop(asyncio.get_running_loop(), {})
        await self._submits.close()
        for channel, _ in opened.values():
            await channel.close()


def _enable_gevent() -> None:
    """Enable gRPC's gevent support if gevent is active. gRPC waits in C, so a call would block all greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_module_patched("threading"):
        import_module("grpc.experimental.gevent").init_gevent()
