"""Writes records to Kafka, and retries with exponential backoff until they are acknowledged.

The caller passes a *context* with each batch, and gets it back with the indexes of the acknowledged records.
The context is any object that tells the caller what to do next, such as completing the task that the write belongs to.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Generic, TypeVar

from quorate.backoff import Backoff
from quorate.cluster.kafka.writing.delivery_reports import Answer, Record
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.log_throttle import LogThrottle

RETRY_DELAY = Backoff(0.2, 5.0)

Context = TypeVar("Context")
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Write(Generic[Context]):
    context: Context
    topic: str
    records: Sequence[Record]
    indexes: Sequence[int]  # the indexes of these records in the caller's batch
    partition: int | None
    failures: int = 0

    def only(self, chosen: Sequence[int]) -> _Write[Context]:
        """Return a copy with only the records at the `chosen` indexes."""
        records, indexes = [self.records[at] for at in chosen], [self.indexes[at] for at in chosen]
        return _Write(self.context, self.topic, records, indexes, self.partition, self.failures)


class ReliableStore(Generic[Context]):
    """The pending writes of one thread.

    `on_answer()` is called, from any thread, when answers have arrived. `is_wanted(context, index)` is called before
    each attempt, and the record is dropped if it returns false. `retries` counts the records that were sent again,
    and `pending_bytes` is the size of those that Kafka has not acknowledged.
    """

    def __init__(
        self,
        producer: TaskProducer,
        on_answer: Callable[[], None],
        is_wanted: Callable[[Context, int], bool] | None = None,
    ) -> None:
        self._producer = producer
        self._on_answer = on_answer
        self._is_wanted = is_wanted
        self._answered: deque[tuple[_Write[Context], list[Answer]]] = deque()  # filled by any thread
        self._to_retry: list[tuple[float, _Write[Context]]] = []
        self.retries = self.pending_bytes = 0
        self._log_throttle = LogThrottle()

    def store(self, context: Context, topic: str, records: Sequence[Record], *, partition: int | None = None) -> None:
        """Start writing records to `partition`, or to the partitions of their keys if it is None."""
        self.pending_bytes += _size(records)
        self._send(_Write(context, topic, records, range(len(records)), partition))

    def stored(self, now: float) -> list[tuple[Context, list[int]]]:
        """Return the batches and record indexes acknowledged since the last call, and schedule retries for failures."""
        found: list[tuple[Context, list[int]]] = []
        while self._answered:
            write, answers = self._answered.popleft()
            acknowledged = [write.indexes[at] for at, reason in answers if reason is None]
            if failed := {at: reason for at, reason in answers if reason is not None}:
                self._retry_later(write.only(list(failed)), next(iter(failed.values())), now)
            if acknowledged:
                self.pending_bytes -= sum(len(write.records[at][1]) for at, reason in answers if reason is None)
                found.append((write.context, acknowledged))
        return found

    def send_again(self, now: float) -> None:
        """Retry the failed writes whose pause is over."""
        if self._to_retry:
            due = [write for due_s, write in self._to_retry if due_s <= now]
            self._to_retry = [entry for entry in self._to_retry if entry[0] > now]
            for write in due:
                self._send(write)

    def _retry_later(self, write: _Write[Context], reason: str, now: float) -> None:
        self.retries += len(write.records)
        self._to_retry.append((now + RETRY_DELAY.after(write.failures), replace(write, failures=write.failures + 1)))
        if self._log_throttle.should_log(now, write.topic):
            key, value = max(write.records, key=lambda record: len(record[1]))
            _log.warning(
                "write_repeated topic=%s records=%d largest_key=%d largest_bytes=%d why=%s",
                *(write.topic, len(write.records), int.from_bytes(key[:8], "big"), len(value), reason),
            )

    def _send(self, write: _Write[Context]) -> None:
        if self._is_wanted is not None:
            wanted = [at for at, index in enumerate(write.indexes) if self._is_wanted(write.context, index)]
            if len(wanted) < len(write.indexes):
                before, write = _size(write.records), write.only(wanted)
                self.pending_bytes -= before - _size(write.records)
            if not wanted:
                return
        self._producer.send(write.topic, write.records, partial(self._receive, write), write.partition)

    def _receive(self, write: _Write[Context], answers: list[Answer]) -> None:
        self._answered.append((write, answers))
        self._on_answer()


def _size(records: Sequence[Record]) -> int:
    return sum(len(value) for _, value in records)
