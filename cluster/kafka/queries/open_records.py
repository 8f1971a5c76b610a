"""Reads the records of unfinished tasks directly from Kafka, without asking the nodes that own them.

A record is unfinished if it is at or above the committed offset, and no checkpoint shows it as finished.

A task can move between topics, or be copied to the end of its partition, while the offsets are being read. Its new
record is always stored before the committed offset passes the old one. Reading all committed offsets first, and all end
offsets afterward, therefore guarantees that at least one of the task's records lies in the ranges that are read.

A *span* is a range of offsets in one partition. The metadata of the committed offset points to the partition's
checkpoint.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Self

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Message, TopicPartition
from pyroaring import BitMap64

from quorate.cluster.kafka.queries.group_offsets import committed_offsets, offsets_client
from quorate.cluster.kafka.queries.lag import offsets_at
from quorate.cluster.kafka.queries.record_keys import holds_checkpoint
from quorate.cluster.kafka.queries.search import Search, open_search
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats import delayed_record
from quorate.cluster.values.formats.checkpoint import find_checkpoint, parse_pointer
from quorate.cluster.values.formats.delayed_record import decode_delayed
from quorate.cluster.values.formats.envelope import DEPENDENCIES, Envelope, decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.log.records import PartitionId, Span
from quorate.cluster.values.log.topics import delay_group, delay_topics, tasks_topic

UNREADABLE = "(unreadable)"
_OPTION_NAME = DEPENDENCIES.encode()


class OpenRecords:
    """The unfinished records of the topics of a search, for one thread.

    `other_groups` maps consumer groups to some of the topics. The committed offsets of the remaining topics come from
    the group of the search's consumer.

    All methods raise `Unavailable` when Kafka does not answer within the search's timeout.

    Attributes:
        spans: The uncommitted span of every partition, even if it is empty.
        begins: The offset of each partition's first record.
        cursor: The part of the spans that `batches` has not read.
        total: The number of offsets in all spans, which is an upper bound for the unfinished records.
        records_read: The number of records fetched so far, including those that were skipped.
    """

    def __init__(self, kafka: KafkaAccess | str, search: Search, other_groups: Mapping[str, Sequence[str]]) -> None:
        self.search = search
        self._metadata: dict[PartitionId, str] = {}
        self.spans = self._find_spans(kafka, other_groups)
        topics = dict.fromkeys(topic for topic, _ in self.spans)
        self.cursor = Cursor(*({one: span for one, span in self.spans.items() if one[0] == topic} for topic in topics))
        self.total = self.cursor.unread
        self.records_read = 0

    @classmethod
    @contextmanager
    def of_cluster(
        cls, kafka: KafkaAccess | str, prefix: str, timeout_s: float, *, delayed: bool = False
    ) -> Iterator[Self]:
        """Open the task topic and, with `delayed`, the delay tiers."""
        topic, tiers = tasks_topic(prefix), list(delay_topics(prefix)) if delayed else []
        with open_search(kafka, [topic, *tiers], timeout_s, group=topic) as search:
            yield cls(kafka, search, {delay_group(prefix): tiers} if delayed else {})

    @classmethod
    @contextmanager
    def of_tiers(cls, kafka: KafkaAccess | str, prefix: str, timeout_s: float) -> Iterator[Self]:
        """Open only the delay tiers, from the shortest delay to the longest."""
        with open_search(kafka, list(delay_topics(prefix)), timeout_s, group=delay_group(prefix)) as search:
            yield cls(kafka, search, {})

    def batches(self, deadline: float = math.inf) -> Iterator[tuple[str, Sequence[Message]]]:
        """Yield the batches of one topic after another, without checkpoints and the records that they show finished."""
        finished = {partition: self._finished(partition) for partition in self.spans}
        for partition, messages, _ in self.search.batches(self.cursor, deadline):
            self.records_read += len(messages)
            unfinished = [
                message
                for message in messages
                if (message.offset() or 0) not in finished[partition] and not holds_checkpoint(message)
            ]
            yield partition[0], unfinished

    def _finished(self, partition: PartitionId) -> BitMap64:
        """Return the uncommitted offsets that a new owner would skip. Like the owner, ignore a damaged checkpoint."""
        pointer, span, finished = parse_pointer(self._metadata.get(partition, "")), self.spans[partition], BitMap64()
        # Use the checkpoint only if it covers some uncommitted offsets, and all of its records are still in the log.
        if pointer is not None and span.first < pointer.position and pointer.stop <= span.stop:
            cursor = Cursor({partition: Span(pointer.first, pointer.stop)})
            values = [record.value for record in self.search.records(cursor, where=holds_checkpoint)]
            with suppress(RecordError):
                checkpoint = find_checkpoint(pointer, values, span.first)
                # Everything below the checkpoint's position is finished, except for the offsets that it lists.
                finished.add_range(span.first, checkpoint.position)
                for queue in checkpoint.queues:
                    finished -= queue.offsets
        return finished

    def _find_spans(
        self, kafka: KafkaAccess | str, other_groups: Mapping[str, Sequence[str]]
    ) -> dict[PartitionId, Span]:
        """Return each partition's span from its committed offset to its end, and keep the commits' metadata."""
        consumer, partitions, timeout_s = self.search.consumer, self.search.partitions, self.search.timeout_s
        other_topics = [topic for group_topics in other_groups.values() for topic in group_topics]
        begins = self.begins = offsets_at(consumer, partitions, OFFSET_BEGINNING, timeout_s)

        in_main_group = [TopicPartition(topic, number) for topic, number in partitions if topic not in other_topics]
        commits = committed_offsets(consumer, in_main_group, timeout_s)
        for group, topics in other_groups.items():
            with closing(offsets_client(kafka, group)) as client:
                in_group = [TopicPartition(topic, number) for topic, number in partitions if topic in topics]
                commits += committed_offsets(client, in_group, timeout_s)
        committed = {(commit.topic, commit.partition): commit.offset for commit in commits if commit.offset >= 0}
        self._metadata = {(commit.topic, commit.partition): commit.metadata or "" for commit in commits}

        # The end offsets must be read last; see the module docstring.
        ends = offsets_at(consumer, partitions, OFFSET_END, timeout_s)
        # A commit beyond the end was made for a deleted topic or a truncated log, and says nothing about these records.
        committed = {partition: offset for partition, offset in committed.items() if offset <= ends[partition]}
        firsts = {partition: max(begins[partition], committed.get(partition, 0)) for partition in partitions}
        return {partition: Span(min(first, ends[partition]), ends[partition]) for partition, first in firsts.items()}


def uncommitted_keys(kafka: KafkaAccess | str, prefix: str, timeout_s: float) -> BitMap64:
    """Return the keys of all tasks that would be read again if all nodes died now.

    `timeout_s` applies to each request. Raises `Unavailable` unless every record was read.
    """
    with OpenRecords.of_cluster(kafka, prefix, timeout_s, delayed=True) as records:
        if unknown := {tasks_topic(prefix), *delay_topics(prefix)} - {topic for topic, _ in records.spans}:
            raise Unavailable(f"Kafka has no partition metadata for {min(unknown)}")
        messages = (message for _, batch in records.batches() for message in batch)
        keys = BitMap64(int.from_bytes((message.key() or b"")[:8], "big") for message in messages)
        if records.records_read != records.total:
            raise Unavailable("records were deleted while they were being read: try again")
        return keys


def uncompleted_tasks(
    kafka: KafkaAccess | str, prefix: str, is_executed: Callable[[int], bool], *, timeout_s: float = 8.0
) -> Counter[str]:
    """Count the queued, delayed and retrying tasks that were not executed, by handler. Raises `Unavailable`."""
    found: Counter[str] = Counter()
    seen, tiers = set[int](), set(delay_topics(prefix))
    with OpenRecords.of_cluster(kafka, prefix, timeout_s, delayed=True) as records:
        for topic, messages in records.batches():
            for message in messages:
                key = int.from_bytes(message.key() or b"", "big")
                if key not in seen and not is_executed(key):
                    seen.add(key)
                    found[_handler(message.value() or b"", is_delayed=topic in tiers)] += 1
    return found


def _handler(value: bytes, *, is_delayed: bool) -> str:
    try:
        if is_delayed:
            return decode_envelope(decode_delayed(value).value).handler
        queue, _ = decode_logged(value)
        return queue.handler
    except RecordError:
        return UNREADABLE


def dependents_in(messages: Iterable[Message]) -> Iterator[tuple[int, Envelope]]:
    """Yield the key and the envelope of each valid record with dependencies, without decoding the other records."""
    for message in messages:
        if _OPTION_NAME in (value := message.value() or b""):
            with suppress(RecordError):
                is_delayed = value.startswith(delayed_record.MAGIC)
                body = delayed_record.decode_delayed(value).value if is_delayed else decode_logged(value)[1]
                if DEPENDENCIES in (envelope := decode_envelope(body)).options:
                    yield decode_key(message.key()), envelope
