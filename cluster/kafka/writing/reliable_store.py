"""Writes records to Kafka, and retries forever until they are acknowledged (shell).

The caller passes a value of its own with each batch, and gets it back with the indexes of the acknowledged records.
Records that depend on a write stay uncompleted until then.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Generic, TypeVar

from quorate.cluster.kafka.writing.producer import Answer, Record, TaskProducer

AGAIN_S = 0.2  # between two attempts of a failed write

What = TypeVar("What")


@dataclass(frozen=True, slots=True)
class _Sent(Generic[What]):
    what: What
    topic: str
    records: Sequence[Record]
    places: Sequence[int]  # the indexes of these records in the caller's batch
    partition: int | None

    def only(self, chosen: Sequence[int]) -> _Sent[What]:
        """Return a copy with only the records at the `chosen` indexes."""
        records, places = [self.records[at] for at in chosen], [self.places[at] for at in chosen]
        return _Sent(self.what, self.topic, records, places, self.partition)


class ReliableStore(Generic[What]):
    """The pending writes of one thread.

    `heard()` is called, from any thread, when answers have arrived. `is_wanted(what, index)` is called before each
    attempt, and the record is dropped if it returns false. `retries` counts the records that were sent again.
    """

    def __init__(
        self, producer: TaskProducer, heard: Callable[[], None], is_wanted: Callable[[What, int], bool] | None = None
    ) -> None:
        self._producer, self._heard, self._is_wanted = producer, heard, is_wanted
        self._answered: deque[tuple[_Sent[What], list[Answer]]] = deque()  # filled by any thread
        self._again: list[tuple[float, _Sent[What]]] = []
        self.retries = 0

    def store(self, what: What, topic: str, records: Sequence[Record], *, partition: int | None = None) -> None:
        """Start writing records to `partition`, or to the partitions of their keys if it is None."""
        self._send(_Sent(what, topic, records, range(len(records)), partition))

    def stored(self, now: float) -> list[tuple[What, list[int]]]:
        """Return the batches and record indexes acknowledged since the last call, and schedule retries for failures."""
        found: list[tuple[What, list[int]]] = []
        while self._answered:
            sent, answers = self._answered.popleft()
            acknowledged = [sent.places[at] for at, reason in answers if reason is None]
            missing = [at for at, reason in answers if reason is not None]
            if missing:
                self.retries += len(missing)
                self._again.append((now + AGAIN_S, sent.only(missing)))
            if acknowledged:
                found.append((sent.what, acknowledged))
        return found

    def send_again(self, now: float) -> None:
        if self._again:
            due = [sent for at, sent in self._again if at <= now]
            self._again = [entry for entry in self._again if entry[0] > now]
            for sent in due:
                self._send(sent)

    def _send(self, sent: _Sent[What]) -> None:
        if self._is_wanted is not None:
            wanted = [at for at, place in enumerate(sent.places) if self._is_wanted(sent.what, place)]
            if not wanted:
                return
            sent = sent if len(wanted) == len(sent.places) else sent.only(wanted)
        self._producer.send(sent.topic, sent.records, partial(self._hear, sent), sent.partition)

    def _hear(self, sent: _Sent[What], answers: list[Answer]) -> None:
        self._answered.append((sent, answers))
        self._heard()
