"""Reads the consumer lag of topics, and where their partitions begin and end.

Each class here makes its requests through a consumer of its own that subscribes to nothing. The two obvious
alternatives do not work:

- An `AdminClient` can crash the process. It does so when asked for committed offsets while the coordinator is starting
  or moving (librdkafka issue 5040), and when asked for the ends of partitions whose leader it does not know (seen with
  librdkafka 2.16.0).
- The consumers that read a node's tasks do not answer while another thread polls them.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.access.clients import reading
from quorate.cluster.kafka.access.kafka_retry import retry_on_stale_metadata
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.kafka.queries.group_offsets import committed_offsets, offsets_client, raise_partition_errors
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.commit_stamp import is_for_another_topic
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import reading_group

PARTITIONS_EVERY_S = 60.0  # how often the list of partitions is refreshed, to find new partitions and topics
MONITOR_TIMEOUT_S = 0.5


class LagReader:
    """Measures the lag of one consumer group on those `topics` that exist. It is not thread-safe.

    The optional `monitor` saves a client while the topics are idle. It is a consumer of any group that the node keeps
    open anyway. Once the lag is zero, it stays zero until an end offset changes. `read` then only checks the end
    offsets through `monitor`, and closes the reader's own client when that has become idle.

    Attributes:
        committed: The group's committed offset in each partition that has one, as of the last `read`.
        ends: The end offset of each partition, as of the last `read`.
        open: The lag of each partition, in records, as of the last `read`.
    """

    def __init__(
        self, kafka: KafkaAccess | str, group: str, topics: Sequence[str], monitor: SharedConsumer | None = None
    ) -> None:
        self._kafka = kafka
        self._topics = topics
        self._monitor = monitor
        self._client = SharedConsumer(partial(offsets_client, kafka, group))
        self._partitions: list[PartitionId] = []
        self._refresh_partitions_at = 0.0
        self.committed: dict[PartitionId, int] = {}
        self.ends: dict[PartitionId, int] = {}
        self.open: dict[PartitionId, int] = {}

    def close(self) -> None:
        self._client.close()

    def read(self, timeout_s: float = 5.0) -> dict[str, int]:
        """Return the lag of each topic, in records. Raises `Unavailable`."""
        if self._is_still_empty():
            self._client.close_if_idle()
            return dict.fromkeys(self._topics, 0)
        try:
            with self._client.use(timeout_s) as client:
                self._refresh_partitions(client, timeout_s)
                # Read the commits before the ends. A task that moves from one topic to another in between may then be
                # counted twice, but is never missed.
                parts = committed_offsets(
                    client, [TopicPartition(*partition) for partition in self._partitions], timeout_s
                )
                committed = {(one.topic, one.partition): one.offset for one in parts if one.offset >= 0}
                ends = offsets_at(client, self._partitions, OFFSET_END, timeout_s)
                without_commit = [
                    partition for partition, end in ends.items() if partition not in committed and end > 0
                ]
                begins = offsets_at(client, without_commit, OFFSET_BEGINNING, timeout_s) if without_commit else {}
        except KafkaException as error:
            self._refresh_partitions_at = 0.0
            raise Unavailable(f"the backlog cannot be read from Kafka: {error}") from error
        self.committed, self.ends = committed, ends
        # A partition without a commit counts from its first retained record.
        self.open = {
            partition: max(0, end - committed.get(partition, begins.get(partition, end)))
            for partition, end in ends.items()
        }
        lags = dict.fromkeys(self._topics, 0)
        for (topic, _), records in self.open.items():
            lags[topic] += records
        return lags

    def _is_still_empty(self) -> bool:
        """Return whether the last read found no lag, and the monitor shows that nothing has been written since."""
        if self._monitor is not None and self.open and not any(self.open.values()):
            with suppress(KafkaException, Unavailable), self._monitor.use(MONITOR_TIMEOUT_S) as client:
                self._refresh_partitions(client, MONITOR_TIMEOUT_S)
                return offsets_at(client, self._partitions, OFFSET_END, MONITOR_TIMEOUT_S) == self.ends
        return False

    def _refresh_partitions(self, client: Consumer, timeout_s: float) -> None:
        now = time.monotonic()
        if now >= self._refresh_partitions_at:
            self._partitions = partitions_in(client, self._topics, timeout_s, self._kafka)
            self._refresh_partitions_at = now + PARTITIONS_EVERY_S


class TopicEnds:
    """Reads the end offsets of some topics. Every record acknowledged before a call lies below them. Thread-safe."""

    def __init__(self, kafka: KafkaAccess | str, topics: Sequence[str]) -> None:
        self._topics = topics
        # A consumer needs a group name, although this one never joins the group or reads its offsets.
        self._client = SharedConsumer(partial(offsets_client, kafka, reading_group(topics[0])))
        self.close = self._client.close
        self.close_if_idle = self._client.close_if_idle
        self._partitions: list[PartitionId] = []
        self._refresh_partitions_at = 0.0

    def renew(self) -> None:
        """Forget the client and the partitions, because a topic was replaced."""
        self._client.renew()
        self._refresh_partitions_at = 0.0

    def read(self, timeout_s: float = 2.0) -> dict[PartitionId, int]:
        """Return the end offset of each partition. Raises `Unavailable`."""
        return self._read(OFFSET_END, timeout_s)

    def begins(self, timeout_s: float = 2.0) -> dict[PartitionId, int]:
        """Return the first retained offset of each partition. Raises `Unavailable`."""
        return self._read(OFFSET_BEGINNING, timeout_s)

    def _read(self, which: int, timeout_s: float) -> dict[PartitionId, int]:
        with reading("the topic offsets in Kafka"), self._client.use(timeout_s) as client:
            now = time.monotonic()
            if now >= self._refresh_partitions_at:
                partitions = partitions_in(client, self._topics, timeout_s)
                if missing := set(self._topics) - {topic for topic, _ in partitions}:
                    # Another node may have just created the topic. Leaving it out would report it as empty.
                    raise Unavailable(f"Kafka has no partition metadata for {min(missing)} yet")
                self._partitions, self._refresh_partitions_at = partitions, now + PARTITIONS_EVERY_S
            return offsets_at(client, self._partitions, which, timeout_s)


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


def partitions_in(
    consumer: Consumer, topics: Sequence[str], timeout_s: float, kafka: KafkaAccess | str | None = None
) -> list[PartitionId]:
    """Return the partitions of those topics that exist. Raises `KafkaException`. For `kafka`, see `topic_metadata`."""
    found = topic_metadata(consumer, topics, timeout_s, kafka).topics if topics else {}
    return [(topic, partition) for topic in topics if topic in found for partition in found[topic].partitions]


def offsets_at(
    consumer: Consumer, partitions: Sequence[PartitionId], which: int, timeout_s: float
) -> dict[PartitionId, int]:
    """Return the `OFFSET_END` or `OFFSET_BEGINNING` offset of each partition.

    `offsets_for_times` accepts both constants in place of a timestamp. All partitions share one request, because on a
    consumer that is also fetching records, every request has to wait for the current fetch.

    Raises `KafkaException` or `Unavailable`.
    """
    if not partitions:
        return {}

    def ask(left_s: float) -> dict[PartitionId, int]:
        parts = consumer.offsets_for_times(
            [TopicPartition(*partition, which) for partition in partitions], timeout=left_s
        )
        raise_partition_errors(parts)
        if unknown := [part.topic for part in parts if part.offset < 0]:
            raise Unavailable(f"Kafka returned no offset for {unknown[0]}")
        return {(part.topic, part.partition): part.offset for part in parts}

    return retry_on_stale_metadata(ask, timeout_s)
