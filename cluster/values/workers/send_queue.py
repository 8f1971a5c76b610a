"""The order and the pace in which a worker or its host sends messages. This module does no I/O.

Large arguments or results can fill a slow link for minutes, and a renewal of the lease must not wait behind them. It
therefore overtakes the queued messages. It cannot overtake the data that gRPC and the network have already accepted,
so the receiver confirms what has arrived, and the sender keeps only about `WINDOW_BYTES` in transit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from quorate.cluster.values.workers.protocol import Beat, Echo, FromWorker, Lease, Received, ToWorker, encode_frames

WINDOW_BYTES = 1 << 20
CONFIRM_BYTES = WINDOW_BYTES // 8


class SendQueue:
    """The unsent messages of one end of a connection.

    Attributes:
        has_window: Set this once the other end is known to understand `Received`, which version 0.7 does not.
    """

    def __init__(self) -> None:
        self.has_window = False
        self._urgent: list[FromWorker | ToWorker] = []
        self._queued: deque[FromWorker | ToWorker] = deque()
        self._sent_bytes = self._confirmed_bytes = 0
        self._received_bytes = self._announced_bytes = 0

    def __len__(self) -> int:
        return len(self._urgent) + len(self._queued)

    @property
    def has_frame(self) -> bool:
        return bool(self._urgent or (self._queued and self._has_room))

    @property
    def _has_room(self) -> bool:
        return not self.has_window or self._sent_bytes - self._confirmed_bytes < WINDOW_BYTES

    def put(self, messages: Iterable[FromWorker | ToWorker]) -> None:
        for message in messages:
            (self._urgent if isinstance(message, Beat | Lease | Echo) else self._queued).append(message)

    def take_frame(self) -> bytes:
        """Return the next frame. `has_frame` must be true."""
        messages = self._queued if self._has_room else deque()
        messages.extendleft(reversed(self._urgent))
        self._urgent = []
        frame = next(encode_frames(messages.popleft() for _ in range(len(messages))))
        self._sent_bytes += len(frame)
        return frame

    def received(self, frame: bytes) -> None:
        """Count a frame that has arrived from the other end."""
        self._received_bytes += len(frame)
        if self.has_window and self._received_bytes - self._announced_bytes >= CONFIRM_BYTES:
            self._announced_bytes = self._received_bytes
            self._urgent.insert(0, Received(self._received_bytes))

    def confirmed(self, message: Received) -> None:
        self.has_window, self._confirmed_bytes = True, max(self._confirmed_bytes, message.total_bytes)
