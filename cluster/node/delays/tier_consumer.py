"""The Kafka consumer that reads delayed tasks.

The `Delayer` thread reads the delay tiers through this consumer, and passes the tasks on when they are due.

Quorate assigns the partitions itself, so the consumer commits offsets to a consumer group without joining it. This has
two consequences:

- Kafka refuses such a commit while the group has members. The nodes that wrote formats 1 and 2 joined it, and stay
  members for some time after they were killed. Each commit is therefore repeated until Kafka confirms it.
- Kafka expires the offsets of a group without members. All offsets are therefore *renewed* (committed again)
  periodically.

A commit carries the stamp of its topic (`commit_stamp.py`). Reading ignores a commit that was made for a deleted topic.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException, Message, TopicPartition

from quorate.backoff import Backoff
from quorate.cluster.kafka.access.problems import Action
from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.kafka.consuming.consumers import assigned_consumer, retire
from quorate.cluster.kafka.consuming.leader_epochs import UNKNOWN
from quorate.cluster.kafka.consuming.opening import epoch_of
from quorate.cluster.kafka.consuming.reader_errors import TRANSIENT, ReaderErrors
from quorate.cluster.kafka.consuming.resume_check import ResumeCheck
from quorate.cluster.kafka.queries.lag import offsets_at
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.commit_stamp import is_for_another_topic, stamped_metadata
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.values.log.topics import delay_group, delay_topics
from quorate.log_throttle import LogThrottle

FETCH_RECORDS_MAX = 1000
KAFKA_TIMEOUT = Backoff(1.0, 8.0)  # it grows after failed requests, for slow or large brokers
REFRESH_EVERY_S = 60.0  # how often partitions are counted, since an operator may add partitions
RETRY_S = 0.5
COMMIT_TIMEOUT_S = 10.0  # after this, a commit counts as lost
RENEW_EVERY_S = 120.0  # this also repairs a late commit of a former owner, before its records are deleted
PROPERTIES = {
    "auto.offset.reset": "earliest",  # a reset may be silent, because `Delayer` detects a truncated log itself
    # Partitions are paused often, which discards what was read ahead, so read only a little ahead.
    "queued.min.messages": 10_000,
    "queued.max.messages.kbytes": 1_024,
    "max.partition.fetch.bytes": 131_072,
    # A resumed partition is not read until the fetch in progress ends. This wait does not make a task late, because
    # a record leaves its tier at least 0.9 s before it is due.
    "fetch.wait.max.ms": 400,
}

_log = logging.getLogger(__name__)


class TierConsumer:
    """Reads the delay tiers and commits their offsets. Not thread-safe.

    Attributes:
        counts: The number of partitions of each tier, by topic. A tier is missing until Kafka has reported it.
        errors: Notes the errors that Kafka delivers among the records.
        follower: The identities of the tiers. After a replacement, the caller must use a new `TierConsumer`.
    """

    def __init__(self, kafka: KafkaAccess | str, prefix: str, name: str, watch: TopicWatch | None = None) -> None:
        watch = watch or TopicWatch(kafka)
        self._problems = watch.problems
        self._name = f"{delay_group(prefix)}.*"
        self.follower = TopicFollower(watch, delay_topics(prefix))
        overrides = {"client.id": name, "on_commit": self._on_commit, "throttle_cb": self._problems.throttled}
        self._consumer = assigned_consumer(kafka, delay_group(prefix), PROPERTIES | overrides)
        self._kafka = kafka
        self._topics = list(delay_topics(prefix))
        # Uses the first record of each newly assigned partition to check whether the log was truncated since the
        # offset was committed, and rewinds the partition if so.
        self._resume_check = ResumeCheck(self._consumer)
        self.errors = ReaderErrors(self._name, self._problems)
        self.counts: dict[str, int] = {}
        self._assigned: set[PartitionId] = set()
        self._unopened: set[PartitionId] = set()  # assigned, but the committed offset is not known yet
        self._failed_opens = self._failed_listings = 0
        self._offsets: dict[PartitionId, TopicPartition] = {}  # the latest offsets given to `store`
        self._unconfirmed: set[PartitionId] = set()  # the partitions whose stored offset Kafka has not confirmed
        self._log_throttle = LogThrottle()
        # The earliest monotonic time at which each action is next taken.
        self._refresh_at = 0.0  # count the partitions
        self._commit_at = 0.0  # send a commit
        self._renew_at = time.monotonic() + RENEW_EVERY_S  # commit all offsets again
        self._open_at = 0.0  # call `_open`
        self.close = self._consumer.close
        self.retire = partial(retire, self._consumer, kafka)

    def refresh_counts(self) -> bool:
        """Refresh `counts` if that is due, and return whether they changed."""
        if time.monotonic() < self._refresh_at:
            return False
        timeout_s = KAFKA_TIMEOUT.after(self._failed_listings)
        try:
            found = topic_metadata(self._consumer, self._topics, timeout_s, self._kafka).topics
        except KafkaException:
            found = {}
        self._failed_listings = 0 if found else self._failed_listings + 1
        known = {name: len(found[name].partitions) for name in self._topics if name in found and found[name].partitions}
        before, self.counts = self.counts, self.counts | known
        self._refresh_at = time.monotonic() + (REFRESH_EVERY_S if len(self.counts) == len(self._topics) else RETRY_S)
        return self.counts != before

    def assign(self, partitions: Collection[PartitionId]) -> None:
        """Start reading these partitions at their committed offsets."""
        self._assigned.update(partitions)
        self._unopened.update(partitions)

    def _open(self) -> None:
        """Look up the committed offsets of the unopened partitions, and start reading them.

        The client library could do that itself, but it ignores stamps, and gives up if its first query fails.
        """
        self._open_at = time.monotonic() + RETRY_S
        request = [TopicPartition(*each) for each in self._unopened]
        timeout_s = KAFKA_TIMEOUT.after(self._failed_opens)
        try:
            commits = self._consumer.committed(request, timeout=timeout_s)
        except KafkaException as error:
            self._open_at = time.monotonic() + timeout_s
            self._failed_opens += 1
            return self.errors.add(error.args[0])
        begins: dict[PartitionId, int] = {}
        with suppress(KafkaException, Unavailable):  # this also finds the leaders, so that reading starts immediately
            begins = offsets_at(self._consumer, list(self._unopened), OFFSET_BEGINNING, KAFKA_TIMEOUT.first_s)
        starts = []
        for commit in commits:
            partition = commit.topic, commit.partition
            if commit.error is not None:
                self.errors.add(commit.error)
                continue
            self._unopened.remove(partition)
            if commit.offset < 0:
                starts.append(TopicPartition(*partition, OFFSET_BEGINNING))
                if partition in begins:  # without a commit, a deletion could not be noticed (`deletion_audit.py`)
                    self.store(partition, begins[partition], UNKNOWN)
            elif is_for_another_topic(commit.metadata, self.follower.stamp(commit.topic)):
                _log.warning("commit_ignored topic=%s partition=%d committed=%d", *partition, commit.offset)
                starts.append(TopicPartition(*partition, OFFSET_BEGINNING))
                self.store(partition, 0, UNKNOWN)  # queries for delayed tasks also start at the committed offset
            else:
                starts.append(commit)
                self._resume_check.assigned([commit])
        self._consumer.incremental_assign(starts)
        if not self._unopened:
            self._open_at, self._failed_opens = 0.0, 0

    def unassign(self, partitions: Collection[PartitionId]) -> None:
        """Stop reading and committing these partitions."""
        parts = [TopicPartition(*each) for each in partitions if each not in self._unopened]
        self._assigned.difference_update(partitions)
        self._unopened.difference_update(partitions)
        self._unconfirmed.difference_update(partitions)
        self._offsets = {each: offset for each, offset in self._offsets.items() if each in self._assigned}
        self._resume_check.revoked(parts)
        self._consumer.resume(parts)  # otherwise they would still be paused when they are assigned again
        self._consumer.incremental_unassign(parts)

    def pause(self, partition: PartitionId) -> None:
        self._consumer.pause([TopicPartition(*partition)])

    def resume(self, partition: PartitionId, offset: int) -> None:
        try:
            self._consumer.seek(TopicPartition(*partition, offset))
            self._consumer.resume([TopicPartition(*partition)])
        except KafkaException as error:  # `DelayFlow` asks again if no record arrives
            _log.info("delay_not_resumed", extra={"spot": str(partition), "error": str(error)})

    def poll(self, timeout_s: float) -> Message | None:
        """Wait for the next message."""
        if self._unopened and self.follower.knows_topics() and time.monotonic() >= self._open_at:
            self._open()
        return self._consumer.poll(math.ceil(timeout_s * 1000) / 1000)  # the library rounds down to milliseconds

    @property
    def is_busy(self) -> bool:
        """Whether a partition is still to be opened, or a commit to be confirmed."""
        return bool(self._unopened or self._unconfirmed)

    def records(self, first: Message) -> Sequence[Message]:
        """Return `first`, which came from `poll`, and the messages already fetched after it.

        Error messages are left out, as are the records of partitions that the resume check has rewound.
        """
        messages = [first, *self._consumer.consume(FETCH_RECORDS_MAX - 1, 0)]
        return self._resume_check.validated(self.errors.records(messages))

    def store(self, partition: PartitionId, offset: int, leader_epoch: int) -> None:
        """Set the offset that `commit` sends for an assigned partition."""
        metadata = stamped_metadata(self.follower.stamp(partition[0]))
        self._offsets[partition] = TopicPartition(*partition, offset, metadata, leader_epoch)
        self._unconfirmed.add(partition)

    def unconfirmed(self) -> set[int]:
        """Return the numbers of the partitions, in any tier, whose stored offset Kafka has not confirmed.

        The topic is left out because a node owns, and hands over, partition N of all tiers together.
        """
        return {number for _, number in self._unconfirmed}

    def commit(self) -> None:
        """Send the unconfirmed offsets, unless a commit is in progress or has just failed."""
        now = time.monotonic()
        try:
            if now >= self._renew_at:
                self._renew_at = now + RENEW_EVERY_S
                self._renew()
            if self._unconfirmed and now >= self._commit_at:
                self._commit_at = now + COMMIT_TIMEOUT_S
                self._consumer.commit(offsets=[self._offsets[each] for each in self._unconfirmed], asynchronous=True)
        except KafkaException as error:
            self._on_commit(error.args[0], [])

    def _renew(self) -> None:
        """Have all offsets committed again, including those of idle partitions, so that Kafka does not expire them."""
        self._unconfirmed.update(self._offsets)
        if idle := [TopicPartition(*each) for each in self._assigned - self._unopened - self._offsets.keys()]:
            for part in self._consumer.committed(idle, timeout=KAFKA_TIMEOUT.first_s):
                if is_for_another_topic(part.metadata, self.follower.stamp(part.topic)):
                    self.store((part.topic, part.partition), 0, UNKNOWN)
                elif part.offset >= 0:
                    self.store((part.topic, part.partition), part.offset, epoch_of(part))

    def _on_commit(self, error: KafkaError | None, parts: list[TopicPartition]) -> None:
        """Note which offsets Kafka has confirmed, and set when the next commit may be sent."""
        for part in parts:
            stored = self._offsets.get((part.topic, part.partition))
            if error is None and part.error is None and stored is not None and stored.offset == part.offset:
                self._unconfirmed.discard((part.topic, part.partition))
        now = time.monotonic()
        if not error:  # a commit can also fail for single partitions
            error = next((part.error for part in parts if part.error), None)
        self._commit_at = now if error is None else now + RETRY_S
        if error is not None and error.code() not in TRANSIENT:
            self._problems.report_error(Action.COMMIT, self._name, error)
        if error is not None and self._log_throttle.should_log(now):
            _log.warning("delay_offsets_not_committed why=%s: retrying", error.name())
