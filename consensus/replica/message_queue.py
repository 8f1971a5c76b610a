"""The bounded queue of application messages that wait for the Raft thread to send them."""

from __future__ import annotations

import threading
from collections import deque

MESSAGE_BYTES_MAX = 128 << 10
QUEUED_BYTES_MAX = 8 << 20
TICK_BYTES = 256 << 10  # sent between two ticks of Raft, so that a burst does not delay heartbeats
OVERHEAD_BYTES = 2 << 10  # charged per message, so that both limits also bound the number of small messages


class MessageQueue:
    """A thread-safe FIFO queue of `(peer, data)` that drops new messages while it is full."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._messages: deque[tuple[str, bytes]] = deque()
        self._bytes = 0

    def __bool__(self) -> bool:
        return bool(self._messages)

    def put(self, peer: str, data: bytes) -> None:
        with self._lock:
            if self._bytes < QUEUED_BYTES_MAX:
                self._bytes += len(data) + OVERHEAD_BYTES
                self._messages.append((peer, data))

    def take(self) -> list[tuple[str, bytes]]:
        """Remove and return the oldest messages, as many as may be sent in one tick."""
        taken: list[tuple[str, bytes]] = []
        with self._lock:
            bytes_to_keep = max(0, self._bytes - TICK_BYTES)
            while self._bytes > bytes_to_keep:
                taken.append(self._messages.popleft())
                self._bytes -= len(taken[-1][1]) + OVERHEAD_BYTES
        return taken
