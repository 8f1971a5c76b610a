"""The messages that wait to be sent to one worker."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator

from quorate.cluster.values.workers.protocol import ToWorker, encode_frames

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
        self._messages: list[ToWorker] = []

    def put(self, messages: Iterable[ToWorker]) -> None:
        with self._changed:
            if len(self._messages) > MESSAGES_MAX:
                self.close("the worker does not read its messages")
            elif not self.why_closed:
                self._messages += messages
                self._changed.notify()

    def close(self, why: str) -> None:
        """End the connection, and drop the messages that were not sent. The first reason is kept."""
        with self._changed:
            self.why_closed, self._messages = self.why_closed or why, []
            self._changed.notify()

    def finish(self) -> None:
        self.is_finished = True
        self.close("the worker has left")

    def frames(self) -> Iterator[bytes]:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._messages or self.why_closed)
                messages, self._messages = self._messages, []
            if not messages:
                return
            yield from encode_frames(messages)
