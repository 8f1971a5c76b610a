"""Gives a client that submits single tasks the keys of a partition that this node owns, and spreads such clients.

The node then stores, indexes and dispatches the client's tasks without another node. Concurrent clients get the same
partition, so that their tasks share a write. The keys of the other partitions are skipped.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Collection
from itertools import count
from typing import NamedTuple

from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE, partition_of
from quorate.cluster.node.submitting.key_blocks import BLOCK_KEYS_MAX
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.envelope import encode_key

PARTITION_S = 60.0  # then it is the turn of the node's next partition
PARTITIONS_MAX = 64  # with more, too many keys would be skipped


class Layout(NamedTuple):
    """The task topic's partition count, this node's partitions, and how many nodes have workers, including this one."""

    partitions: int
    own: Collection[int]
    hosts: int


class LocalKeys:
    """Thread-safe. `reserve(count, timeout_s)` is that of `KeyBlocks`, and `layout` returns None without workers."""

    def __init__(self, reserve: Callable[[int, float], range], layout: Callable[[], Layout | None]) -> None:
        self._reserve = reserve
        self._layout = layout
        self._lock = threading.Lock()
        self._clients = count()
        self._free: deque[int] = deque()
        self._free_for = (0, 0, 0)  # the period, the partition and the partition count

    def addresses_to_skip(self, addresses: int) -> int:
        """Return by how many places a new client should advance in its list, which has `addresses` entries."""
        layout = self._layout() if addresses > 1 else None
        return next(self._clients) % addresses if layout is not None and layout.hosts >= addresses else 0

    def take(self, wanted: int, timeout_s: float) -> list[int]:
        """Return `wanted` ascending keys, or none if the client should get consecutive ones. Raises `Unavailable`."""
        layout, deadline = self._layout(), time.monotonic() + timeout_s
        if layout is None or not layout.own or not 1 < layout.partitions <= PARTITIONS_MAX:
            return []
        period = int(time.monotonic() / PARTITION_S)
        number = sorted(layout.own)[period % len(layout.own)]
        if not self._lock.acquire(timeout=timeout_s):
            raise Unavailable("cannot reserve keys: timed out behind other clients that are waiting for keys")
        try:
            if self._free_for != (current := (period, number, layout.partitions)):
                self._free, self._free_for = deque(), current
            while len(self._free) < wanted:
                size = min(BLOCK_KEYS_MAX, 2 * max(wanted, TASK_KEY_GROUP_SIZE) * layout.partitions)
                block = self._reserve(size, max(0.0, deadline - time.monotonic()))
                self._free += keys_of_partition(block, number, layout.partitions)
            return [self._free.popleft() for _ in range(wanted)]
        finally:
            self._lock.release()


def keys_of_partition(block: range, number: int, partitions: int) -> list[int]:
    size, keys = TASK_KEY_GROUP_SIZE, list[int]()
    for first in range(block.start - block.start % size, block.stop, size):
        if partition_of(encode_key(max(first, block.start)), size, partitions) == number:
            keys += range(max(first, block.start), min(first + size, block.stop))
    return keys
