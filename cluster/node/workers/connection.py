"""The messages that wait to be sent to one worker."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator

from quorate.cluster.values.workers.protocol import Received, ToWorker
from quorate.cluster.values.workers.send_queue import SendQueue

MESSAGES_MAX = 100_000  # the tasks among them are bounded by the limit on the records in flight


class Connection:
    """Any thread may add messages, and one thread takes them as frames.

    Attributes:
        why_closed: Why the connection has ended, or "" while it is open.
        is_finished: Whether it has ended because the worker has left.
    """

    def __init__(self) -> None:
        self.why_closed = ""
        self.is_finished = False
        self._changed = threading.Condition()
        self._queue = SendQueue()

    def put(self, messages: Iterable[ToWorker]) -> None:
        with self._changed:
            if len(self._queue) > MESSAGES_MAX:
                self.close("the worker does not read its messages")
            elif not self.why_closed:
                self._queue.put(messages)
                self._changed.notify()

    def use_window(self) -> None:
        self._queue.has_window = True

    def received(self, frame: bytes) -> None:
        with self._changed:
            self._queue.received(frame)
            if self._queue.has_frame:
                self._changed.notify()

    def confirmed(self, message: Received) -> None:
        with self._changed:
            self._queue.confirmed(message)
            self._changed.notify()

    def close(self, why: str) -> None:
        """End the connection, and drop the messages that were not sent. The first reason is kept."""
        with self._changed:
            self.why_closed, self._queue = self.why_closed or why, SendQueue()
            self._changed.notify()

    def finish(self) -> None:
        self.is_finished = True
        self.close("the worker has left")

    def frames(self) -> Iterator[bytes]:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._queue.has_frame or self.why_closed)
                if self.why_closed:
                    return
                frame = self._queue.take_frame()
            yield frame
