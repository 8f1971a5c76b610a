"""Reads the task keys in the whole stored span of each partition of some topics.

A task's Kafka key is its integer ID, in 8 bytes. Partitions of tasks also contain checkpoints, which are not tasks.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from confluent_kafka import Message

from quorate.cluster.kafka.queries.search import open_search
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.log_record import is_checkpoint
from quorate.cluster.values.log.topics import is_results_topic


def holds_checkpoint(message: Message) -> bool:
    """Return whether this is a checkpoint. The topic matters, because a task's result can look like one."""
    return is_checkpoint(message.value()) and not is_results_topic(message.topic() or "")


def read_record_keys(kafka: KafkaAccess | str, topics: Sequence[str], *, timeout_s: float) -> list[int]:
    """Return the task key of every record in `topics`, unordered, skipping other keys. Raises `Unavailable`."""
    return list(record_keys(kafka, topics, timeout_s))


def has_had_records(kafka: KafkaAccess | str, topics: Sequence[str], *, timeout_s: float) -> bool:
    """Return whether a record was ever written to one of these topics. Raises `Unavailable`."""
    with open_search(kafka, topics, timeout_s) as search:
        return any(span.stop for span in search.bounds().values())


def record_keys(kafka: KafkaAccess | str, topics: Sequence[str], timeout_s: float) -> Iterator[int]:
    """Yield the task key of every record in `topics`. Raises `Unavailable`."""
    with open_search(kafka, topics, timeout_s) as search:
        for _, messages, _ in search.batches(Cursor(search.bounds())):
            for message in messages:
                if len(message.key() or b"") == 8 and not holds_checkpoint(message):
                    yield int.from_bytes(message.key() or b"", "big")
