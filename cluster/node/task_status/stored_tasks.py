"""Finds the Kafka records of unfinished tasks by their keys.

Kafka cannot look up a record by key, so the search scans each partition's *span*: the offsets from the committed one to
the end. It starts with the partitions to which the keys are assigned today. It then scans the other partitions as time
allows, because partitions may have been added since, and earlier versions of Quorate moved records between partitions.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Collection, Mapping
from typing import NamedTuple

from quorate.cluster.clocks import seconds_left
from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.kafka.queries.search import search_deadline
from quorate.cluster.kafka.queries.search_cursor import Cursor, Step
from quorate.cluster.kafka.writing.partitioner import key_group_size, partition_of
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, encode_key
from quorate.cluster.values.formats.log_record import decode_logged, is_checkpoint
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import Span


class StoredTask(NamedTuple):
    """A task's decoded record (`envelope`), and the queue that it belongs to."""

    queue: QueueId
    envelope: Envelope


class StoredTasks:
    """Searches by key. Thread-safe. One search runs at a time, and no Kafka client stays open between searches."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str) -> None:
        self._kafka = kafka
        self._prefix = prefix
        self._read_lock = threading.Lock()

    def find(
        self, wanted: Mapping[int, int], timeout_s: float, *, with_committed: bool = False
    ) -> tuple[dict[int, StoredTask], bool]:
        """Return the records found by key, and whether the search finished in time. Raises `Unavailable`.

        Args:
            wanted: Maps each key to the task's number of failed attempts. Every retry is a new record, which stores
                that number in `Envelope.after`. If the wanted record is not found, an earlier one may be returned.
            timeout_s: The time limit, which is capped at `SEARCH_MAX_S`.
            with_committed: Then also search the committed records that Kafka still has.
        """
        deadline = search_deadline(timeout_s)
        found: dict[int, StoredTask] = {}
        if not wanted or not self._read_lock.acquire(timeout=max(0.0, deadline - time.monotonic())):
            return found, not wanted
        try:
            return found, self._search(wanted, found, deadline, with_committed)
        finally:
            self._read_lock.release()

    def _search(
        self, wanted: Mapping[int, int], found: dict[int, StoredTask], deadline: float, with_committed: bool
    ) -> bool:
        """Add the records to `found`, and return whether the search finished before the deadline."""
        missing = {encode_key(key): key for key in wanted}
        with OpenRecords.of_cluster(self._kafka, self._prefix, seconds_left(deadline)) as stored:
            steps = _likeliest_first(stored.spans, missing)
            if with_committed:
                steps.insert(1, {one: Span(stored.begins[one], span.first) for one, span in steps[0].items()})
            cursor = Cursor(*steps)
            for _, messages, _ in stored.search.batches(cursor, deadline, is_strict=True):
                for message in messages:
                    key = missing.get(message.key() or b"")
                    if key is not None and (task := _decode(message.value() or b"")) is not None:
                        found[key] = task
                        if task.envelope.after >= wanted[key]:
                            del missing[encode_key(key)]
                if not missing:
                    return True
        return cursor.is_finished


def _likeliest_first(spans: Step, keys: Collection[bytes]) -> list[Step]:
    """Return two steps that start with the partition of each key in each topic."""
    expected = {
        (topic, partition_of(key, key_group_size(topic), count))
        for topic, count in Counter(topic for topic, _ in spans).items()
        for key in keys
    }
    return [{one: spans[one] for one in part} for part in (spans.keys() & expected, spans.keys() - expected)]


def _decode(value: bytes) -> StoredTask | None:
    if is_checkpoint(value):
        return None
    try:
        queue, envelope = decode_logged(value)
        return StoredTask(queue, decode_envelope(envelope))
    except RecordError:
        return None
