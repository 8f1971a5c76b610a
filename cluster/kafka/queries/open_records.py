"""Reads the records of unfinished tasks directly from Kafka, without asking the nodes that own them.

A record is unfinished if it is at or above the committed offset, and no checkpoint shows it as finished.

A task can move between topics, or be copied to the end of its partition, while the offsets are being read. Its new
record is always stored before the committed offset passes the old one. Reading all committed offsets first, and all end
offsets afterward, therefore guarantees that at least one of the task's records lies in the ranges that are read.

A *span* is a range of offsets in one partition. The metadata of the committed offset points to the partition's
checkpoint.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from typing import Self

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, KafkaException, Message, TopicPartition
from pyroaring import BitMap64

from quorate.cluster.kafka.queries.group_offsets import committed_offsets, offsets_client
from quorate.cluster.kafka.queries.lag import offsets_at, partitions_in
from quorate.cluster.kafka.queries.span_reader import holds_checkpoint, read_spans, span_consumer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.checkpoint import find_checkpoint, parse_pointer
from quorate.cluster.values.log.legacy_topics import legacy_topics
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import delay_group, delay_topics, tasks_topic

Record = tuple[bytes | None, bytes | None]  # key and value


class OpenRecords:
    """The unfinished records of those `topics` that exist. Use it in a `with` block, on one thread.

    The committed offsets come from three sources:

    - For `topics`, from the consumer group `group`.
    - For the `legacy` topics, also from `group`. If it has no offset for a partition, they come from the group that has
      the same name as the topic.
    - `other_groups` maps further consumer groups to their topics, which are read as well.

    All methods raise `Unavailable` when Kafka does not answer within `timeout_s`.

    Attributes:
        spans: The uncommitted span of every partition, even if it is empty.
        records_read: The number of records fetched so far, including those that were skipped.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        topics: Sequence[str],
        *,
        group: str,
        timeout_s: float,
        other_groups: Mapping[str, Sequence[str]] | None = None,
        legacy: Sequence[str] = (),
    ) -> None:
        self._access, self._timeout_s = KafkaAccess.of(kafka), timeout_s
        self._consumer = span_consumer(kafka, group=group)
        self.records_read = 0
        self._metadata: dict[PartitionId, str] = {}
        try:
            self.spans = self._find_spans([*topics, *legacy], other_groups or {}, legacy)
        except (KafkaException, Unavailable) as error:
            self._consumer.close()
            why = error.args[0].str() if isinstance(error, KafkaException) else error
            raise Unavailable(f"{topics[0]} cannot be read: {why}") from error

    @classmethod
    def of_cluster(cls, kafka: KafkaAccess | str, prefix: str, timeout_s: float, *, delayed: bool = False) -> Self:
        """Open the task topic, the legacy topics and, with `delayed`, the delay tiers."""
        topic, tiers = tasks_topic(prefix), {delay_group(prefix): list(delay_topics(prefix))} if delayed else {}
        return cls(kafka, [topic], group=topic, timeout_s=timeout_s, other_groups=tiers, legacy=legacy_topics(prefix))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._consumer.close()

    @property
    def total(self) -> int:
        """The number of offsets in all spans, which is an upper bound for the unfinished records."""
        return sum(span.stop - span.first for span in self.spans.values())

    def read(self) -> Iterator[Sequence[Record]]:
        """Yield the keys and values in batches, one topic after another."""
        for _, messages in self.batches():
            yield [(message.key(), message.value()) for message in messages]

    def batches(self) -> Iterator[tuple[str, Sequence[Message]]]:
        """Yield each batch with its topic, without checkpoints and the records that they show to be finished."""
        for topic in dict.fromkeys(topic for topic, _ in self.spans):
            spans = {partition: span for partition, span in self.spans.items() if partition[0] == topic}
            finished = {partition: self._finished(partition) for partition in spans}
            for partition, messages, _ in read_spans(self._consumer, spans, silence_s=self._timeout_s):
                self.records_read += len(messages)
                unfinished = [
                    message
                    for message in messages
                    if (message.offset() or 0) not in finished[partition] and not holds_checkpoint(message)
                ]
                yield topic, unfinished

    def _finished(self, partition: PartitionId) -> BitMap64:
        """Return the uncommitted offsets that a new owner would skip. Like the owner, ignore a damaged checkpoint."""
        pointer, span, finished = parse_pointer(self._metadata.get(partition, "")), self.spans[partition], BitMap64()
        # Use the checkpoint only if it covers some uncommitted offsets, and all of its records are still in the log.
        if pointer is not None and span.first < pointer.position and pointer.stop <= span.stop:
            batches = read_spans(
                self._consumer, {partition: Span(pointer.first, pointer.stop)}, silence_s=self._timeout_s
            )
            values = [one.value() or b"" for _, messages, _ in batches for one in messages if holds_checkpoint(one)]
            with suppress(RecordError):
                checkpoint = find_checkpoint(pointer, values, span.first)
                # Everything below the checkpoint's position is finished, except for the offsets that it lists.
                finished.add_range(span.first, checkpoint.position)
                for queue in checkpoint.queues:
                    finished -= queue.offsets
        return finished

    def _find_spans(
        self, topics: Sequence[str], other_groups: Mapping[str, Sequence[str]], legacy: Sequence[str]
    ) -> dict[PartitionId, Span]:
        """Return each partition's span from its committed offset to its end, and keep the commits' metadata."""
        consumer, timeout_s = self._consumer, self._timeout_s
        other_topics = [topic for group_topics in other_groups.values() for topic in group_topics]
        partitions = partitions_in(consumer, [*topics, *other_topics], timeout_s, self._access)
        begins = offsets_at(consumer, partitions, OFFSET_BEGINNING, timeout_s)

        # Ask the main group first. A `PartitionId` is a pair of a topic and a partition number.
        commits = committed_offsets(
            consumer, [TopicPartition(topic, number) for topic, number in partitions if topic in topics], timeout_s
        )

        # Then ask the other groups. A legacy partition that has records, but no offset in the main group, is looked up
        # in the group that has its topic's name.
        partitions_by_group = {
            group: [(topic, number) for topic, number in partitions if topic in group_topics]
            for group, group_topics in other_groups.items()
        }
        legacy_without_offset = [
            (commit.topic, commit.partition) for commit in commits if commit.offset < 0 and commit.topic in legacy
        ]
        for (topic, number), end in offsets_at(consumer, legacy_without_offset, OFFSET_END, timeout_s).items():
            if end > begins[topic, number]:
                partitions_by_group.setdefault(topic, []).append((topic, number))
        for group, group_partitions in partitions_by_group.items():
            with closing(offsets_client(self._access, group)) as client:
                commits += committed_offsets(
                    client, [TopicPartition(*partition) for partition in group_partitions], timeout_s
                )
        committed = {(commit.topic, commit.partition): commit.offset for commit in commits if commit.offset >= 0}
        self._metadata = {(commit.topic, commit.partition): commit.metadata or "" for commit in commits}

        # The end offsets must be read last; see the module docstring.
        ends = offsets_at(consumer, partitions, OFFSET_END, timeout_s)
        # A commit beyond the end was made for a deleted topic or a truncated log, and says nothing about these records.
        committed = {partition: offset for partition, offset in committed.items() if offset <= ends[partition]}
        firsts = {partition: max(begins[partition], committed.get(partition, 0)) for partition in partitions}
        return {partition: Span(min(first, ends[partition]), ends[partition]) for partition, first in firsts.items()}


def open_spans(kafka: KafkaAccess | str, prefix: str, timeout_s: float) -> dict[PartitionId, Span]:
    """Return the uncommitted span of each partition of the task topic and the legacy topics. Raises `Unavailable`."""
    with OpenRecords.of_cluster(kafka, prefix, timeout_s) as records:
        return records.spans
