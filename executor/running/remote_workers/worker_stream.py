"""The queue of outgoing messages for one stream to a remote worker.

The scheduler bounds the queue, because it sends a worker at most twice as many tasks as the worker has slots.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from queue import SimpleQueue

from quorate.executor.rpc import workers_pb2 as pb

# Called by the writing thread, so that the executor's main loop does not have to build the message.
MakeMessage = Callable[[], pb.ToWorker]


class WorkerStream:
    """A stream to a worker. Once it is closed, new messages in both directions are dropped; `close_reason` says why."""

    def __init__(self) -> None:
        self.is_open = True
        self.close_reason = ""
        self._queue: SimpleQueue[MakeMessage | None] = SimpleQueue()

    def put(self, make: MakeMessage) -> None:
        if self.is_open:
            self._queue.put(make)

    def close(self, close_reason: str) -> None:
        """Close the stream after the queued messages. Only the first call has an effect."""
        if self.is_open:
            self.is_open, self.close_reason = False, close_reason
            self._queue.put(None)

    def messages(self) -> Iterator[pb.ToWorker]:
        """Yield the queued messages until the stream is closed. Only one thread may call this."""
        while (make := self._queue.get()) is not None:
            yield make()
