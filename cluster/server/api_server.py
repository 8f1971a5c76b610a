"""Starts and stops a node's gRPC server and submit port. `servicer.py` implements the calls."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol

import grpc

from quorate.cluster.node.api.node_api import NodeApi
from quorate.cluster.node.broadcasts.relay import BroadcastRelay
from quorate.cluster.node.submitting.local_keys import LocalKeys
from quorate.cluster.rpc import quorate_pb2_grpc
from quorate.cluster.server.broadcast_service import broadcast_service
from quorate.cluster.server.call_threads import CallThreads
from quorate.cluster.server.deferred_waits import DeferredWaits
from quorate.cluster.server.guard import Guard, Refusal
from quorate.cluster.server.servicer import Servicer
from quorate.cluster.server.submit_server import SubmitServer
from quorate.cluster.values.errors import SettingsError
from quorate.executor.internal_api import SERVER_OPTIONS

THREADS = 32
SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"  # HealthCheckResponse: field 1, a number
SERVICE = "quorate.v1.Quorate"


class RunningNode(Protocol):
    """The members of `Node` that a replacement for it, as in a test, need not have."""

    @property
    def broadcasts(self) -> BroadcastRelay: ...

    @property
    def local_keys(self) -> LocalKeys: ...

    def await_majority(self, timeout_s: float) -> None: ...

    def when_finished(self, keys: Sequence[int], timeout_s: float, callback: Callable[[], object]) -> None: ...

    def when_logged(self, key: int, after: str, timeout_s: float, callback: Callable[[], object]) -> None: ...

    def worker_service(self, authorize: Callable[[Any], Refusal | None]) -> Any: ...


class ApiServer:
    """Serves a node's API from `start` until `stop`. Stopping twice is harmless.

    Args:
        api: The node, or a replacement for it.
        address: The `host:port` to bind.
        is_ready: Reports readiness to the health service.
        guard: The TLS and token settings. By default there are none.
        submits_at: The `host:port` to bind for the submit port, and the port number to advertise to clients (0 for the
            port that was bound). None disables the submit port.
        node: The same object as `api`, if that is a real node. Without it, there are no workers and no broadcasts,
            an operator's change does not wait for a quorum, and each waiting call occupies a thread.
    """

    def __init__(
        self,
        api: NodeApi,
        address: str,
        is_ready: Callable[[], bool] = lambda: True,
        guard: Guard | None = None,
        submits_at: tuple[str, int] | None = None,
        node: RunningNode | None = None,
    ) -> None:
        self._address = address
        self._guard = guard or Guard()
        self._threads = CallThreads(THREADS)
        self._health_thread = ThreadPoolExecutor(1, "quorate-health")
        self._servicer = Servicer(api, None if node is None else node.await_majority)
        interceptors = self._guard.interceptors  # the token check comes first
        if node is not None:
            self._servicer.local_keys = lambda: node.local_keys
            interceptors.append(DeferredWaits(self._servicer, node.when_finished, node.when_logged, self._threads))
        # gRPC only calls `submit`, although its type stubs ask for a ThreadPoolExecutor.
        self._server = grpc.server(self._threads, options=SERVER_OPTIONS, interceptors=interceptors)  # type: ignore[arg-type]
        quorate_pb2_grpc.add_QuorateServicer_to_server(self._servicer, self._server)  # type: ignore[no-untyped-call]
        self._server.add_generic_rpc_handlers((health_service(is_ready, self._health_thread),))
        if node is not None:
            self._server.add_generic_rpc_handlers((node.worker_service(self._guard.worker_refusal),))
            self._server.add_generic_rpc_handlers((broadcast_service(node.broadcasts, self._guard),))
        self._submits = (
            None
            if submits_at is None
            else SubmitServer(self._servicer.submit, self._servicer.wait, *submits_at, self._guard)
        )

    def start(self) -> None:
        """Start serving. Raises `SettingsError` if an address cannot be bound."""
        try:
            if self._guard.credentials is None:
                port = self._server.add_insecure_port(self._address)
            else:
                port = self._server.add_secure_port(self._address, self._guard.credentials)
        except RuntimeError:
            port = 0
        if port == 0:
            self._threads.shutdown()
            raise SettingsError(
                f"--api {self._address} cannot be bound: the port is in use or the host is not a local address; "
                "choose another --api"
            )
        if self._submits is not None:
            self._servicer.submit_port = self._submits.start()
        self._server.start()

    def stop(self, grace_s: float = 5.0) -> None:
        """Refuse new calls immediately, and give running calls `grace_s` to finish."""
        if self._submits is not None:
            self._submits.stop()
        self._server.stop(grace_s).wait(grace_s + 1.0)
        self._health_thread.shutdown(wait=False, cancel_futures=True)
        self._threads.shutdown()


def health_service(is_ready: Callable[[], bool], thread: ThreadPoolExecutor) -> grpc.GenericRpcHandler[bytes, bytes]:
    """Return the standard gRPC health service, which reports readiness for the whole server and for `SERVICE`.

    It runs in `thread`, because a check that waited behind slow API calls would make a busy node look dead. Its two
    messages have one field each and are encoded here, because the official package would constrain protobuf's version.
    """

    def check(request: bytes, context: grpc.ServicerContext) -> bytes:
        if request[2:] not in (b"", SERVICE.encode()):  # HealthCheckRequest: field 1, a length-prefixed string
            context.abort(grpc.StatusCode.NOT_FOUND, f"unknown service: use {SERVICE} or an empty name")
        return SERVING if is_ready() else NOT_SERVING

    check.experimental_thread_pool = thread  # type: ignore[attr-defined]
    handler = grpc.unary_unary_rpc_method_handler(check)  # without serializers, so messages are raw bytes
    return grpc.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": handler})
