"""Finds a node that responds, for a remote worker that has the addresses of several."""

from __future__ import annotations

import queue
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import grpc

from quorate.executor.running.remote_workers.grpc_options import CONNECT_TIMEOUT_MS

HEAD_START_S = 0.25
# Nodes do not serve this method to workers. Their refusal is the response.
PROBE = "/grpc.health.v1.Health/Check"
NO_RESPONSE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)


def first_to_respond(
    nodes: Sequence[str], open_channel: Callable[[str], Any], head_start_s: float
) -> tuple[int, grpc.Channel] | None:
    """Return the index of the first node to respond and a channel to it, or None if none responds in time.

    `nodes[0]` is tried alone for `head_start_s`, but at least for `HEAD_START_S`, and then together with the others.
    """
    head_start_s = max(head_start_s, HEAD_START_S)
    deadline = time.monotonic() + head_start_s + CONNECT_TIMEOUT_MS / 1000
    responded: queue.Queue[int] = queue.Queue()
    channels: dict[int, Any] = {}
    probes = []  # gRPC cancels a call that is no longer referenced

    def probe(index: int) -> None:
        channels[index] = open_channel(nodes[index])
        call = channels[index].unary_unary(PROBE).future(b"", timeout=deadline - time.monotonic(), wait_for_ready=True)
        call.add_done_callback(lambda ended: None if ended.code() in NO_RESPONSE else responded.put(index))
        probes.append(call)

    try:
        probe(0)
        with suppress(queue.Empty):
            return (index := responded.get(timeout=head_start_s)), channels.pop(index)
        for other in range(1, len(nodes)):
            probe(other)
        with suppress(queue.Empty):
            return (index := responded.get(timeout=max(0.0, deadline - time.monotonic()))), channels.pop(index)
        return None
    finally:
        for channel in channels.values():
            channel.close()
