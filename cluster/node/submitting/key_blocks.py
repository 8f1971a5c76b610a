"""Reserves blocks of keys in advance, so that submits rarely wait for Raft.

The next block is requested when half of the current one is used. A crash loses the rest of a block, but no key is
issued twice.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import TypeVar

from quorate.cluster.node.submitting.confirmed_store import why_ledger_failed
from quorate.cluster.node.submitting.key_gate import OWNERSHIP_UNCONFIRMED, KeyGate
from quorate.cluster.values.errors import Unavailable
from quorate.consensus import ConsensusError, KeyService

BLOCK_KEYS_MIN = 64
BLOCK_KEYS_MAX = 65_536

Keys = TypeVar("Keys", range, list[int])


class KeyBlocks:
    """Issues task keys. Thread-safe. The block size doubles while blocks are used up, from 64 to 65,536 keys."""

    def __init__(self, ledger: KeyService, gate: KeyGate) -> None:
        self._ledger = ledger
        self._gate = gate
        self._lock = threading.Lock()
        self._free: deque[range] = deque()
        self._prefetch: Future[range] | None = None
        self._block_size = BLOCK_KEYS_MIN

    def reserve(self, count: int, *, timeout_s: float) -> range:
        """Reserve consecutive keys for a client to use in later submits. Raises `Unavailable`."""
        if not 1 <= count <= BLOCK_KEYS_MAX:
            raise Unavailable(f"cannot reserve {count} keys in one call: the count must be 1 to {BLOCK_KEYS_MAX}")
        return self._through_gate(lambda left_s: self._ledger.reserve(count, timeout_s=left_s), "keys", timeout_s)

    def issue_keys(self, count: int, timeout_s: float) -> list[int]:
        """Return `count` new keys from the blocks that this node reserves for itself. Raises `Unavailable`."""
        return self._through_gate(partial(self._draw, count), "keys for new tasks", timeout_s) if count else []

    def _through_gate(self, reserve: Callable[[float], Keys], purpose: str, timeout_s: float) -> Keys:
        """Call `reserve` with the remaining time once keys may be issued, and return its ascending keys."""
        deadline = time.monotonic() + timeout_s
        if not self._gate.is_confirmed.wait(timeout_s):
            raise Unavailable(f"cannot reserve {purpose}: {OWNERSHIP_UNCONFIRMED}")
        try:
            keys = reserve(max(0.0, deadline - time.monotonic()))
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable(f"cannot reserve {purpose}: {why_ledger_failed(self._ledger, error)}") from error
        self._gate.await_ceiling_above(keys[-1], deadline - time.monotonic())
        return keys

    def _draw(self, count: int, timeout_s: float) -> list[int]:
        drawn: list[int] = []
        deadline = time.monotonic() + timeout_s
        if not self._lock.acquire(timeout=timeout_s):
            raise TimeoutError("timed out behind other submits that are waiting for keys")
        try:
            while len(drawn) < count:
                if not self._free:
                    self._refill(count - len(drawn), max(0.0, deadline - time.monotonic()))
                block = self._free.popleft()
                taken = min(len(block), count - len(drawn))
                drawn.extend(block[:taken])
                if taken < len(block):
                    self._free.appendleft(block[taken:])
            if self._prefetch is None and sum(map(len, self._free)) < self._block_size // 2:
                self._prefetch = self._ledger.reserve_future(self._block_size)
        finally:
            self._lock.release()
        return drawn

    def _refill(self, wanted: int, timeout_s: float) -> None:
        """Add a block: the one that was requested in advance, or else a new one of at least `wanted` keys."""
        prefetch, self._prefetch, deadline = self._prefetch, None, time.monotonic() + timeout_s
        if prefetch is not None:
            try:
                self._free.append(prefetch.result(timeout_s))
                self._block_size = min(self._block_size * 2, BLOCK_KEYS_MAX)
                return
            except (ConsensusError, TimeoutError):
                pass  # that block's keys may be skipped, but they are never reused
            timeout_s = max(0.0, deadline - time.monotonic())
        self._block_size = min(max(self._block_size, wanted), BLOCK_KEYS_MAX)
        self._free.append(self._ledger.reserve(max(self._block_size, wanted), timeout_s=timeout_s))
