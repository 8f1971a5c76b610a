"""A client's gRPC channels, one per address, and the reason why a node cannot be reached.

A channel is replaced if it fails to connect, or if a call on it times out. The new one looks the name up again and loads
the current TLS files. gRPC itself would keep a dead connection for 20 s and an old address for 30 s, and wait up to two
minutes after a failed lookup.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import grpc

from quorate.cluster.rpc import quorate_pb2_grpc
from quorate.cluster.rpc.caller_errors import is_connection_failure
from quorate.cluster.values.errors import Unavailable
from quorate.executor.internal_api import CLIENT_OPTIONS

if TYPE_CHECKING:
    from quorate.executor.internal_api import Access

PROBE = "Probe"  # stands for the health check among the names of methods
HEALTH_CHECK = "/grpc.health.v1.Health/Check"
DIAGNOSIS_S = 1.0
SUSPECT_AFTER_S = 2.0  # a call with a shorter timeout may time out on a healthy connection

OpenChannel = Callable[[str, "Access | None"], Any]  # returns a channel to an address, without I/O


@dataclass(slots=True, eq=False)
class _Connection:
    channel: Any
    stub: Any
    calls: int = 0  # in progress
    probes: int = 0  # among those calls


class Connections:
    """The channels of one client. Thread-safe.

    `discard` closes a channel that has been replaced.
    """

    def __init__(self, open_channel: OpenChannel, access: Access | None, discard: Callable[[Any], object]) -> None:
        self._open_channel = open_channel
        self._access = access
        self._discard = discard
        self._lock = threading.Lock()
        self._by_address: dict[str, _Connection] = {}
        self._replaced: set[_Connection] = set()  # each is closed when its last call ends

    @contextmanager
    def method(self, address: str, name: str) -> Iterator[Any]:
        """Yield a node's RPC method, for one call. Raises `Unavailable` if the TLS files have become unusable.

        `name` may also be the full path of another service's method, whose request and response are bytes.
        """
        with self._lock:
            if address not in self._by_address:
                self._by_address[address] = self._connect(address)
            connection = self._by_address[address]
            connection.calls += 1
            connection.probes += name == PROBE
        has_failed = False
        try:
            path = HEALTH_CHECK if name == PROBE else name
            yield connection.channel.unary_unary(path) if path.startswith("/") else getattr(connection.stub, name)
        except grpc.RpcError as error:
            has_failed = is_connection_failure(error)
            raise
        finally:
            with self._lock:
                connection.calls -= 1
                connection.probes -= name == PROBE
                if has_failed and self._by_address.get(address) is connection:
                    self._replaced.add(self._by_address.pop(address))
                self._close_unused()

    def timed_out(self, address: str, timeout_s: float) -> None:
        """Replace a node's channel, because a request with this timeout got no response."""
        with self._lock:
            if timeout_s >= SUSPECT_AFTER_S and address in self._by_address:
                self._replaced.add(self._by_address.pop(address))
                self._close_unused()

    def interrupt_probes(self) -> None:
        """Close the channels on which only probes are in progress, which makes those fail."""
        with self._lock:
            probing = {one for one in (*self._by_address.values(), *self._replaced) if 0 < one.probes == one.calls}
            self._by_address = {address: one for address, one in self._by_address.items() if one not in probing}
            self._replaced -= probing
            for connection in probing:
                self._discard(connection.channel)

    def _close_unused(self) -> None:
        for connection in [connection for connection in self._replaced if not connection.calls]:
            self._replaced.remove(connection)
            self._discard(connection.channel)

    def take_all(self) -> list[Any]:
        """Forget all channels, and return them for the caller to close."""
        with self._lock:
            channels = [connection.channel for connection in (*self._by_address.values(), *self._replaced)]
            self._by_address, self._replaced = {}, set()
        return channels

    def _connect(self, address: str) -> _Connection:
        channel = self._open_channel(address, self._access)
        return _Connection(channel, quorate_pb2_grpc.QuorateStub(channel))  # type: ignore[no-untyped-call]


def grpcio_channel(api: Any, address: str, access: Access | None) -> Any:
    """Return a channel of `api`, which is the module `grpc` or `grpc.aio`. Raises `Unavailable`."""
    if access is None or (tls := _tls(access)) is None:
        return api.insecure_channel(address, options=CLIENT_OPTIONS)
    return api.secure_channel(address, tls, options=(*CLIENT_OPTIONS, *access.options()))


def _tls(access: Access) -> grpc.ChannelCredentials | None:
    from quorate.executor import ExecutorError  # imported late: most clients have no credentials

    try:
        return access.client()
    except ExecutorError as error:
        raise Unavailable(f"cannot use the API credentials: {error}") from None


def tls_problem(address: str, access: Access | None) -> str | None:
    """Repeat a failed handshake, and return why TLS failed, or None if it is not the cause. This blocks."""
    from quorate.executor import ExecutorError
    from quorate.executor.internal_api import Access

    try:
        return (access or Access()).trouble_with(address, DIAGNOSIS_S)
    except ExecutorError as error:
        return f"cannot use the API credentials: {error}"
