"""Reads the consumer lag of topics, and where their partitions begin and end.

An `AdminClient` must not be used for this, because it can crash the process: when asked for committed offsets while the
coordinator is starting or moving (librdkafka issue 5040), and when asked for the ends of partitions whose leader it
does not know (seen with librdkafka 2.16.0). A node's own consumers do not answer while another thread polls them. These
classes therefore have a consumer that subscribes to nothing.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.access.kafka_retry import retry_on_stale_metadata
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.queries.group_offsets import PartitionRef, committed_offsets, offsets_client
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable

PARTITIONS_EVERY_S = 60.0  # partitions may be added manually, and topics may be created later
MONITOR_S = 0.5


class LagReader:
    """Compares the offsets of one group with the ends of those `topics` that exist. It is not thread-safe.

    `monitor` is a consumer that the node keeps open anyway. While there is no lag, it is enough to see that nothing was
    written, so the reader closes its own client.
    """

    def __init__(
        self, kafka: KafkaAccess | str, group: str, topics: Sequence[str], monitor: SharedConsumer | None = None
    ) -> None:
        self._topics, self._monitor = topics, monitor
        self._client = SharedConsumer(partial(offsets_client, KafkaAccess.of(kafka), group))
        self._partitions: list[PartitionRef] = []
        self._partitions_until = 0.0
        self.committed: dict[PartitionRef, int] = {}  # this and the next two are as of the last `read`
        self.ends: dict[PartitionRef, int] = {}
        self.open: dict[PartitionRef, int] = {}  # the number of uncommitted records

    def close(self) -> None:
        self._client.close()

    def read(self, timeout_s: float = 5.0) -> dict[str, int]:
        """Return the number of uncommitted records by topic. Raises `Unavailable`."""
        if self._is_still_empty():
            self._client.close_if_idle()
            return dict.fromkeys(self._topics, 0)
        try:
            with self._client.use(timeout_s) as client:
                self._refresh_partitions(client, timeout_s)
                # With commits read before ends, a task that moves between topics may count twice but is not missed.
                parts = committed_offsets(
                    client, [TopicPartition(*partition) for partition in self._partitions], timeout_s
                )
                committed = {(one.topic, one.partition): one.offset for one in parts if one.offset >= 0}
                ends = offsets_at(client, self._partitions, OFFSET_END, timeout_s)
                uncommitted = [partition for partition, end in ends.items() if partition not in committed and end > 0]
                begins = offsets_at(client, uncommitted, OFFSET_BEGINNING, timeout_s) if uncommitted else {}
        except KafkaException as error:
            self._partitions_until = 0.0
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
            with suppress(KafkaException, Unavailable), self._monitor.use(MONITOR_S) as client:
                self._refresh_partitions(client, MONITOR_S)
                return offsets_at(client, self._partitions, OFFSET_END, MONITOR_S) == self.ends
        return False

    def _refresh_partitions(self, client: Consumer, timeout_s: float) -> None:
        now = time.monotonic()
        if now >= self._partitions_until:
            self._partitions = partitions_in(client, self._topics, timeout_s)
            self._partitions_until = now + PARTITIONS_EVERY_S


class TopicEnds:
    """Reads the end offsets of some topics. Every record acknowledged before a call lies below them. Thread-safe."""

    def __init__(self, kafka: KafkaAccess | str, topics: Sequence[str]) -> None:
        self._topics = topics
        self._client = SharedConsumer(partial(offsets_client, KafkaAccess.of(kafka), "unused"))
        self.close, self.close_if_idle = self._client.close, self._client.close_if_idle
        self._partitions: list[PartitionRef] = []
        self._partitions_until = 0.0

    def read(self, timeout_s: float = 2.0) -> dict[PartitionRef, int]:
        """Return the end offset of each partition. Raises `Unavailable`."""
        return self._read(OFFSET_END, timeout_s)

    def begins(self, timeout_s: float = 2.0) -> dict[PartitionRef, int]:
        """Return the first retained offset of each partition. Raises `Unavailable`."""
        return self._read(OFFSET_BEGINNING, timeout_s)

    def _read(self, which: int, timeout_s: float) -> dict[PartitionRef, int]:
        try:
            with self._client.use(timeout_s) as client:
                now = time.monotonic()
                if now >= self._partitions_until:
                    partitions = partitions_in(client, self._topics, timeout_s)
                    if missing := set(self._topics) - {topic for topic, _ in partitions}:
                        # Another node may have just created the topic. Leaving it out would report it as empty.
                        raise Unavailable(f"Kafka has no partition metadata for {min(missing)} yet")
                    self._partitions, self._partitions_until = partitions, now + PARTITIONS_EVERY_S
                return offsets_at(client, self._partitions, which, timeout_s)
        except KafkaException as error:
            raise Unavailable(f"the topic offsets cannot be read from Kafka: {error}") from error


def partitions_in(consumer: Consumer, topics: Iterable[str], timeout_s: float) -> list[PartitionRef]:
    """Return the partitions of those topics that exist. Raises `KafkaException`."""
    found = consumer.list_topics(timeout=timeout_s).topics
    return [(topic, partition) for topic in topics if topic in found for partition in found[topic].partitions]


def offsets_at(
    consumer: Consumer, partitions: Sequence[PartitionRef], which: int, timeout_s: float
) -> dict[PartitionRef, int]:
    """Return the `OFFSET_END` or `OFFSET_BEGINNING` offset of each partition.

    The protocol accepts both constants as timestamps. All partitions share one request, because every request waits for
    the consumer's current fetch. Raises `KafkaException` or `Unavailable`.
    """
    if not partitions:
        return {}

    def ask(left_s: float) -> dict[PartitionRef, int]:
        parts = consumer.offsets_for_times(
            [TopicPartition(*partition, which) for partition in partitions], timeout=left_s
        )
        for part in parts:
            if part.error is not None:
                raise KafkaException(part.error)
            if part.offset < 0:
                raise Unavailable(f"Kafka returned no offset for {part.topic}")
        return {(part.topic, part.partition): part.offset for part in parts}

    return retry_on_stale_metadata(ask, timeout_s)
