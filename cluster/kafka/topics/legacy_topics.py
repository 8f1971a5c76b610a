"""Moves the unfinished tasks of formats 1 and 2 from the legacy topics to the task topic.

The *legacy topics* are one topic for each lane and priority, and `<prefix>.parked`. Formats 1 and 2 commit each topic's
offsets to a group with the topic's name. Formats 3 to 7 may have continued in the group of the task topic.

A task keeps its key, and its offset is committed only once its copy is stored. An interrupted migration starts again,
which is harmless because records with the same key count as one task.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager

from confluent_kafka import TopicPartition

from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.kafka.queries.group_offsets import committed_offsets, offsets_client, raise_partition_errors
from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.kafka.queries.search import Search, open_search
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.log_record import from_legacy_topic
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.values.log.topics import legacy_topics, tasks_topic
from quorate.log_throttle import LogThrottle

KAFKA_TIMEOUT_S = 15.0
WRITE_TIMEOUT_S = 35.0  # longer than the producer's own retries
RETRY_S = 1.0

_log = logging.getLogger(__name__)


def has_legacy_records(kafka: KafkaAccess, prefix: str) -> bool:
    """Return whether the legacy topics have any record, finished or not. Raises `Unavailable`."""
    with _open_legacy_topics(kafka, prefix) as search:
        return any(span.first < span.stop for span in search.bounds().values())


def migrate_legacy_topics(kafka: KafkaAccess, prefix: str, producer: TaskProducer, stopping: threading.Event) -> None:
    """Copy the unfinished tasks, and then empty the legacy topics. Raises `Unavailable`, also if `stopping` is set."""
    target, copied = tasks_topic(prefix), 0
    with _open_legacy_topics(kafka, prefix) as search:
        if not search.partitions:
            return
        _continue_from_old_groups(kafka, search)
        records = OpenRecords(kafka, search, {})
        for topic, messages in records.batches():
            copies = [(target, each.key() or b"", from_legacy_topic(topic, each.value() or b"")) for each in messages]
            _store(producer, copies, stopping)
            copied += len(copies)
        ends = {partition: span.stop for partition, span in records.spans.items() if span.stop}
        _commit(search, ends)
    RecordDeleter(kafka).delete_now(ends, KAFKA_TIMEOUT_S)  # because Kafka expires the commits
    _log.info("legacy_topics_migrated tasks=%d: these topics can now be deleted; see docs/operate/upgrades.md", copied)


@contextmanager
def _open_legacy_topics(kafka: KafkaAccess, prefix: str) -> Iterator[Search]:
    """Yield a search of every legacy topic that exists. A topic that is left out would seem to have no tasks."""
    topics = legacy_topics(prefix)
    with open_search(kafka, topics, KAFKA_TIMEOUT_S, group=tasks_topic(prefix)) as search:
        existing = topic_metadata(search.consumer, topics, KAFKA_TIMEOUT_S, kafka).topics
        if unknown := existing.keys() - {topic for topic, _ in search.partitions}:
            raise Unavailable(f"Kafka has no partition metadata for {min(unknown)} yet")
        yield search


def _continue_from_old_groups(kafka: KafkaAccess, search: Search) -> None:
    """Give the search's group an offset for each partition that only the group with its topic's name has read."""
    bounds = search.bounds()
    used = [TopicPartition(*partition) for partition, span in bounds.items() if span.first < span.stop]
    unread = [each for each in committed_offsets(search.consumer, used, KAFKA_TIMEOUT_S) if each.offset < 0]
    for topic in {each.topic for each in unread}:
        with closing(offsets_client(kafka, topic)) as old_group:
            old = committed_offsets(old_group, [each for each in unread if each.topic == topic], KAFKA_TIMEOUT_S)
        _commit(search, {(topic, each.partition): each.offset for each in old if each.offset >= 0})


def _store(producer: TaskProducer, records: list[tuple[str, bytes, bytes]], stopping: threading.Event) -> None:
    """Write records, and repeat only those that fail, so that a lasting refusal does not multiply the others."""
    log_throttle = LogThrottle()
    while not stopping.is_set():
        errors = producer.produce_many(records, timeout_s=WRITE_TIMEOUT_S)
        if not (records := [record for record, error in zip(records, errors, strict=True) if error]):
            return
        if log_throttle.should_log(time.monotonic()):
            _log.warning("legacy_topics_not_migrated why=%s", next(filter(None, errors)))
        stopping.wait(RETRY_S)
    raise Unavailable("the node is stopping")


def _commit(search: Search, offsets: Mapping[PartitionId, int]) -> None:
    if offsets:
        parts = [TopicPartition(*partition, offset) for partition, offset in offsets.items()]
        raise_partition_errors(search.consumer.commit(offsets=parts, asynchronous=False))
