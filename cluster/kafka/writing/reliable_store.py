"""What has to stand in Kafka before anything relies on it: sent, and sent again until it is acknowledged (shell).

What is not stored is tried again, for ever: the records that wait for it stay open until it is. Who gives something to store gets it
back with the places of those of its records that Kafka has.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Generic, TypeVar

from quorate.cluster.kafka.writing.producer import Answer, Record, TaskProducer

AGAIN_S = 0.2  # between two tries of a produce that got no answer

What = TypeVar("What")


@dataclass(frozen=True, slots=True)
class _Sent(Generic[What]):
    what: What
    topic: str
    records: Sequence[Record]
    places: Sequence[int]  # of these records among those that were given
    partition: int | None

    def only(self, chosen: Sequence[int]) -> _Sent[What]:
        """Of these of its records."""
        records, places = [self.records[at] for at in chosen], [self.places[at] for at in chosen]
        return _Sent(self.what, self.topic, records, places, self.partition)


class ReliableStore(Generic[What]):
    """One thread's. `heard()` is called by any thread when answers have come. `is_wanted(what, place)`: asked before each try; what is not
    wanted any more is dropped. `retries` counts records that were sent again."""

    def __init__(
        self, producer: TaskProducer, heard: Callable[[], None], is_wanted: Callable[[What, int], bool] | None = None
    ) -> None:
        self._producer, self._heard, self._is_wanted = producer, heard, is_wanted
        self._answered: deque[tuple[_Sent[What], list[Answer]]] = deque()  # filled by any thread
        self._again: list[tuple[float, _Sent[What]]] = []
        self.retries = 0

    def store(self, what: What, topic: str, records: Sequence[Record], *, partition: int | None = None) -> None:
        """`partition` None: those of their keys."""
        self._send(_Sent(what, topic, records, range(len(records)), partition))

    def stored(self, now: float) -> list[tuple[What, list[int]]]:
        """What was acknowledged since the last call."""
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
