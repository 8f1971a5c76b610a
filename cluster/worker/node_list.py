"""Connects a worker to the first of its nodes that responds."""

from __future__ import annotations

import math
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

import grpc

from quorate.executor import ExecutorError
from quorate.executor.internal_api import CLIENT_OPTIONS, CONNECT_TIMEOUT_MS, Access, is_loopback
from quorate.node_probes import Fallback, NodeProbes

HEAD_START_S = 0.25
CHECK_EVERY_S = 0.05
MOVES_WITHIN_S = 600.0  # a worker follows one request to move for each of its addresses in this time
# Nodes do not serve this method to workers. Their refusal is the response.
PROBE = "/grpc.health.v1.Health/Check"
NO_RESPONSE = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)


class NodeList:
    """The comma-separated addresses in `node`, of which one is current.

    Raises `ExecutorError` if the files in `access` are unusable, or, unless `insecure`, if its token would be sent
    without TLS to an address other than loopback.
    """

    def __init__(self, node: str, access: Access, *, insecure: bool) -> None:
        self._nodes = [address.strip() for address in node.split(",") if address.strip()]  # the current node is first
        if not self._nodes:
            raise ExecutorError("the worker has no node: give the host:port of a node's API")
        self._moved_s = deque([-math.inf] * len(self._nodes), maxlen=len(self._nodes))
        self._access = access
        self._credentials = access.client()
        if access.tokens() and self._credentials is None and not all(map(is_loopback, self._nodes)) and not insecure:
            raise ExecutorError(
                f"the token would be sent to {node} unencrypted; configure certificates for the node, and specify the "
                "cluster's ca.crt"
            )

    @property
    def current(self) -> str:
        return self._nodes[0]

    def rotate(self, index: int = 1) -> None:
        """Make the node at `index` the current one."""
        self._nodes = self._nodes[index:] + self._nodes[:index]

    def move_to(self, api: str) -> bool:
        """Prepare the next `rotate` for a move that the host has asked for, or return False to stay.

        If the worker knows the node by another address, it can only try the next one.
        """
        if len(self._nodes) == 1 or time.monotonic() < self._moved_s[0] + MOVES_WITHIN_S:
            return False
        self._moved_s.append(time.monotonic())
        self._nodes = [self.current, *sorted(self._nodes[1:], key=lambda node: node != api)]
        return True

    def open_channel(self) -> grpc.Channel:
        """Return a channel to the first node that responds, which becomes the current one."""
        if len(self._nodes) > 1 and (found := _first_to_respond(self._nodes, self._open_channel)):
            self.rotate(found[0])
            return found[1]
        return self._open_channel(self.current)

    def shuffle(self) -> None:
        random.shuffle(self._nodes)

    def _open_channel(self, node: str) -> grpc.Channel:
        with suppress(ExecutorError):  # if the files are unusable, as during a renewal, keep the previous credentials
            self._credentials = self._access.client()
        if self._credentials is None:
            return grpc.insecure_channel(node, options=CLIENT_OPTIONS)
        return grpc.secure_channel(node, self._credentials, options=(*CLIENT_OPTIONS, *self._access.options()))


def _first_to_respond(nodes: Sequence[str], open_channel: Callable[[str], Any]) -> tuple[int, grpc.Channel] | None:
    """Return the index of the first node to respond and a channel to it, or None if none responds in time.

    `nodes[0]` is tried alone for `HEAD_START_S`, and then together with the others.
    """
    deadline = time.monotonic() + HEAD_START_S + CONNECT_TIMEOUT_MS / 1000
    fallback = Fallback(tuple(nodes), patience_s=0.0)
    has_ended = threading.Event()
    channels: dict[str, Any] = {}
    calls = []  # gRPC cancels a call that is no longer referenced

    def start_probe(node: str) -> Future[grpc.StatusCode | None]:
        probe: Future[grpc.StatusCode | None] = Future()
        probe.add_done_callback(lambda _: has_ended.set())
        if node not in channels:
            channels[node] = open_channel(node)
        call = channels[node].unary_unary(PROBE).future(b"", timeout=deadline - time.monotonic(), wait_for_ready=True)
        call.add_done_callback(lambda ended: probe.set_result(ended.code() if ended.code() in NO_RESPONSE else None))
        calls.append(call)
        return probe

    probes = NodeProbes(start_probe, HEAD_START_S)
    try:
        probes.probe(nodes[0], time.monotonic())
        while (now := time.monotonic()) < deadline:
            has_ended.clear()
            if node := nodes[0] if probes.has_answered(nodes[0]) else probes.replacement(nodes[0], fallback, now):
                return nodes.index(node), channels.pop(node)
            has_ended.wait(CHECK_EVERY_S)
        return None
    finally:
        for channel in channels.values():
            channel.close()
