"""A log scanner whose events a test can wait for, and functions that write and inspect the task log."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from concurrent.futures import Future
from contextlib import closing
from typing import Any, TypeVar
from unittest.mock import patch

from confluent_kafka import TopicPartition

from quorate.cluster.kafka.consuming import rereading, saving
from quorate.cluster.kafka.consuming.consumers import assigned_consumer
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.log_events import Fetched, Leaving, LogEvent, Opened, Progress, Reread, Scanned
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.queues import QueueId
from tests.waiting import until

WITHIN_S = 30.0
STEP_S = 20.0  # replaces the scanner's short timeouts for steps that must succeed
QUEUE = QueueId("works")
GRANT = Grant(1, is_clean=True)

Value = TypeVar("Value")


def store(kafka: str, topic: str, keys: Iterable[int], number: int = 0, value: bytes = b"body") -> None:
    records, answers = [(encode_key(key), header_of(QUEUE) + value) for key in keys], []
    producer = TaskProducer(kafka, acks="all", name="test")
    producer.send(topic, records, answers.extend, number)
    producer.stop(WITHIN_S)
    assert [reason for _, reason in answers] == [None] * len(records)


def committed(kafka: str, group: str, topic: str | None = None, number: int = 0) -> TopicPartition:
    with closing(assigned_consumer(kafka, group)) as consumer:
        return consumer.committed([TopicPartition(topic or group, number)], timeout=WITHIN_S)[0]


def commit(kafka: str, group: str, part: TopicPartition) -> None:
    with closing(assigned_consumer(kafka, group)) as consumer:
        consumer.commit(offsets=[part], asynchronous=False)


def flushed() -> Future[None]:
    """Return a flush that has already succeeded."""
    (future := Future[None]()).set_result(None)
    return future


class ScannedLog:
    """The inbox of a running scanner. It is a context manager that stops the scanner."""

    def __init__(self, kafka: str, prefix: str, flushes: FlushBarrier | None = None, **options: Any) -> None:
        self.events: list[LogEvent] = []
        self.is_full = False
        self.refusals = threading.Semaphore(0)
        self._failures: list[BaseException] = []
        self._producer = TaskProducer(kafka, acks="all", name="test")
        flushes = flushes or FlushBarrier(flushed)
        self.scanner = LogScanner(
            kafka, prefix, self, flushes, producer=self._producer, failed=self._failures.append, **options
        )
        self.scanner.start()

    def __enter__(self) -> ScannedLog:
        return self

    def __exit__(self, *_: object) -> None:
        self.scanner.stop()
        self._producer.stop()
        assert self._failures == []

    def put(self, event: LogEvent) -> None:
        self.events.append(event)

    def has_room(self) -> bool:
        if is_full := self.is_full:
            self.refusals.release()
        return not is_full

    def of(self, kind: type[Value]) -> list[Value]:
        assert self._failures == []
        return [event for event in list(self.events) if isinstance(event, kind)]

    def open(self, grant: Grant = GRANT) -> Opened:
        """Grant partition number 0, and return the next `Opened`."""
        before = len(self.of(Opened))
        self.scanner.assign({0: grant})
        return until(lambda: self.of(Opened)[before:])[0]

    def keys(self, opened: Opened | None = None) -> list[int]:
        batches = [each for each in self.of(Scanned) if opened is None or each.partition == opened.partition]
        return [int.from_bytes(key, "big") for each in batches for group in each.groups for key in group.keys]

    def await_keys(self, count: int, opened: Opened | None = None) -> list[int]:
        until(lambda: len(self.keys(opened)) >= count)
        return self.keys(opened)

    def hand_over(self, progress: Progress, within_s: float = STEP_S) -> None:
        self.scanner.assign({0: GRANT._replace(is_leaving=True)})
        assert Leaving(progress.partition) in self.events
        assert not self.scanner.has_released(0, GRANT.epoch)
        with patch.object(saving, "HANDOVER_WITHIN_S", within_s):
            self.scanner.save(progress._replace(is_last=True))
        until(lambda: self.scanner.has_released(0, GRANT.epoch))

    def reread(
        self, topic: str, first: int, stop: int, bytes_max: int = 1 << 20, number: int = 0, within_s: float = STEP_S
    ) -> Fetched:
        request = Reread(len(self.events), topic, number, first, stop, bytes_max)
        with patch.object(rereading, "ANSWER_WITHIN_S", within_s):
            self.scanner.reread(request)
        [answer] = until(lambda: [each for each in self.of(Fetched) if each.request == request])
        return answer
