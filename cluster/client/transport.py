"""How clients reach a cluster: gRPC and the system clock, or a test's replacements for them.

`conversation.py` decides what to send to which node, and when to pause. A transport does the sending and sleeping.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakKeyDictionary

from quorate.cluster.client.submitting.submit_batcher import (
    AsyncSendBatch,
    AsyncSubmitBatcher,
    SendBatch,
    SubmitBatcher,
)
from quorate.cluster.rpc.channel import AsyncChannels, Channels
from quorate.cluster.rpc.connections import OpenChannel
from quorate.cluster.values.task import NewTask, Submitted
from quorate.node_probes import Fallback

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access


@dataclass(frozen=True, slots=True, kw_only=True)
class Transport:
    """One client's I/O functions. For an `AsyncClient`, all except `clock` are awaited.

    `call(address, method, request, timeout_s, fallback)` sends one request to one node, and returns the response or
    raises a `QuorateError`. `submit` sends a single task, possibly batched with those of other callers.
    """

    call: Callable[[str, str, Any, float, Fallback | None], Any]
    submit: Callable[[NewTask], Any]
    pause: Callable[[float], Any]
    clock: Callable[[], float]
    close: Callable[[], Any]


class Transports(Protocol):
    """A factory of transports, one per client.

    `blocking` creates a transport for a `Client`, and `awaited` for an `AsyncClient`. `send` is the client's function
    that submits a batch of tasks, `timeout_s` the timeout of a single submit, and `access` the credentials.
    `open_channel` is as for `Channels`. `address` is the default API address of clients, or "" if there is none.
    """

    address: str

    def blocking(
        self, send: SendBatch, timeout_s: float, access: Access | None, open_channel: OpenChannel | None = None
    ) -> Transport: ...
    def awaited(self, send: AsyncSendBatch, timeout_s: float, access: Access | None) -> Transport: ...


class _Grpc:
    """The factory of real transports, which use gRPC and the system clock."""

    address = ""

    def blocking(
        self, send: SendBatch, timeout_s: float, access: Access | None, open_channel: OpenChannel | None = None
    ) -> Transport:
        channels = Channels(access, open_channel)
        return Transport(
            call=channels.call,
            submit=SubmitBatcher(send, timeout_s).submit,
            pause=time.sleep,
            clock=time.monotonic,
            close=channels.close,
        )

    def awaited(self, send: AsyncSendBatch, timeout_s: float, access: Access | None) -> Transport:
        channels = AsyncChannels(access)
        # One client may be used from several event loops, and a batcher works in only one.
        batchers: WeakKeyDictionary[asyncio.AbstractEventLoop, AsyncSubmitBatcher] = WeakKeyDictionary()

        async def submit(task: NewTask) -> Submitted:
            loop = asyncio.get_running_loop()
            batcher = batchers.get(loop)
            if batcher is None:
                batcher = batchers[loop] = AsyncSubmitBatcher(send, timeout_s)
            return await batcher.submit(task)

        async def close() -> None:
            batcher = batchers.pop(asyncio.get_running_loop(), None)
            if batcher is not None:
                await batcher.close()
            await channels.close()

        return Transport(call=channels.call, submit=submit, pause=asyncio.sleep, clock=time.monotonic, close=close)


_factory: Transports = _Grpc()


def transports() -> Transports:
    """Return the factory that new clients use."""
    return _factory


def use_transports(factory: Transports) -> Transports:
    """Set the factory that new clients use, and return the previous one."""
    global _factory
    previous, _factory = _factory, factory
    return previous
