"""Serves an in-memory cluster over gRPC on a real port, for clients in other processes. It runs no tasks."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc


@contextmanager
def served(cluster: Any) -> Iterator[str]:
    """Serve the cluster, and yield its address."""
    from quorate.cluster.rpc.quorate_pb2_grpc import add_QuorateServicer_to_server
    from quorate.cluster.server.servicer import Servicer

    server = grpc.server(ThreadPoolExecutor(1))  # the in-memory cluster is not thread-safe
    add_QuorateServicer_to_server(Servicer(cluster), server)  # type: ignore[no-untyped-call]
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(0).wait()
