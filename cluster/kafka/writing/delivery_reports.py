"""Collects the client library's delivery reports, so that a producer can answer many records with one callback."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, Protocol

from confluent_kafka import KafkaError, Message

Record = tuple[bytes, bytes]  # key, value
Answer = tuple[int, str | None]  # a record's index in the batch, and None or the reason why it was not stored
StoredRow = tuple[int, int, bytes, bytes]  # partition, offset, key, value


class WriteListener(Protocol):
    """Follows a producer's writes to one topic. Its methods must not block."""

    @property
    def topic(self) -> str: ...

    def wants_offsets(self, partitions: Collection[int], records: Sequence[Record]) -> bool:
        """Return whether to pass these records to `stored`. This is asked only with `acks=all`."""

    def stored(self, rows: list[StoredRow]) -> None: ...

    def writing(self) -> None:
        """Called when any other records are sent, and again when they are answered."""


class Send(NamedTuple):
    """The arguments of one call of `TaskProducer.send`."""

    topic: str
    records: Sequence[Record]
    on_answers: Callable[[list[Answer]], None]
    fixed_partition: int | None

    def only(self, indexes: Sequence[int]) -> Send:
        """Return a send of some of the records. Their answers reach `on_answers` with the original indexes."""
        on_answers = self.on_answers
        return self._replace(
            records=[self.records[index] for index in indexes],
            on_answers=lambda answers: on_answers([(indexes[at], reason) for at, reason in answers]),
        )


class DeliveryReports:
    """The reports for one send. It adds itself to `with_reports` when a report arrives. For the polling thread.

    Attributes:
        rows: If this is set to a list, the stored records are appended to it.
    """

    __slots__ = ("_failures", "_stored", "_with_reports", "rows", "send")

    def __init__(self, send: Send, with_reports: set[DeliveryReports]) -> None:
        self.send = send
        self.rows: list[StoredRow] | None = None
        self._with_reports = with_reports
        self._stored: list[Answer] = []
        self._failures: dict[int, tuple[KafkaError, list[int]]] = {}  # by error code

    def report(self, index: int, error: KafkaError | None, message: Message) -> None:
        if not self._stored:
            self._with_reports.add(self)
        if error is None:
            self._stored.append((index, None))
            if self.rows is not None:
                self.rows.append((message.partition() or 0, message.offset() or 0, *self.send.records[index]))
        else:
            self._failures.setdefault(error.code(), (error, []))[1].append(index)

    def take(self) -> tuple[list[Answer], list[tuple[KafkaError, list[int]]]]:
        """Return and forget the answers for the stored records, and each error with the indexes of its records."""
        taken = self._stored, list(self._failures.values())
        self._stored, self._failures = [], {}
        return taken
