"""Reads where partitions begin and end, and how far they are committed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.access.clients import reading
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.queries.group_offsets import committed_offsets, offsets_client, raise_partition_errors
from quorate.cluster.kafka.queries.lag import MONITOR_TIMEOUT_S, offsets_at, partitions_in
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.commit_stamp import is_for_another_topic
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import reading_group


class BoundsReader:
    """Reads the bounds of those `topics` that exist. It opens a client only if `monitor` gives no prompt answer."""

    def __init__(self, kafka: KafkaAccess, topics: Sequence[str], monitor: SharedConsumer) -> None:
        self._kafka = kafka
        self._topics = topics
        self._monitor = monitor

    def read(self, timeout_s: float) -> dict[PartitionId, Span]:
        """Return the span of each partition's stored records. Raises `Unavailable`."""
        with suppress(KafkaException, Unavailable), self._monitor.use(MONITOR_TIMEOUT_S) as client:
            return self._read(client, MONITOR_TIMEOUT_S)
        group = reading_group(self._topics[0])
        with reading("the topic offsets in Kafka"), closing(offsets_client(self._kafka, group)) as client:
            return self._read(client, timeout_s)

    def _read(self, client: Consumer, timeout_s: float) -> dict[PartitionId, Span]:
        partitions = partitions_in(client, self._topics, timeout_s, self._kafka)
        begins = offsets_at(client, partitions, OFFSET_BEGINNING, timeout_s)
        ends = offsets_at(client, partitions, OFFSET_END, timeout_s)
        return {partition: Span(begins[partition], ends[partition]) for partition in partitions}


def stamped_commits(
    kafka: KafkaAccess,
    group: str,
    partitions: Sequence[PartitionId],
    stamps: Mapping[str, int | None],
    timeout_s: float,
) -> dict[PartitionId, int]:
    """Return the group's commits, except those for a deleted topic of the same name. Raises `Unavailable`."""
    with reading(f"the offsets of group {group}"), closing(offsets_client(kafka, group)) as client:
        commits = committed_offsets(client, [TopicPartition(*one) for one in partitions], timeout_s)
        raise_partition_errors(commits)
    return {
        (one.topic, one.partition): one.offset
        for one in commits
        if one.offset >= 0 and not is_for_another_topic(one.metadata, stamps.get(one.topic))
    }
