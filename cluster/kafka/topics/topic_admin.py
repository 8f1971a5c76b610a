"""Creates and configures a cluster's topics, and deletes records, with Kafka's admin client (shell)."""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import Future
from typing import Any

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.topics.topic_settings import (
    KEPT_FOR_EVER,
    OF_TASKS,
    Settings,
    repair_settings,
    say_how_to_repair,
    with_copies,
)
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.topics import (
    is_dead_topic,
    is_history_topic,
    is_owner_topic,
    is_results_topic,
    partitions_of,
)

COPIES_MAX = 3
BROKERS_WITHIN_S = 15.0
LEADERS_EVERY_S = 60.0
LEADERS_S = 0.5  # the metadata timeout; a skipped deletion is made up for later
LEADERS_MAX_S = 4.0  # that timeout doubles up to this
DELETED_S = 8.0
DELETER_KEPT_S = DELETED_S + 2.0  # requests are asynchronous, so the client must outlive them
AGAIN_S = 0.1
SEGMENTS = 8
SEGMENT_BYTES_MIN = 1024 * 1024  # Kafka's minimum

_log = logging.getLogger(__name__)


def ensure_topics(kafka: KafkaAccess | str, topics: Sequence[str], *, nodes: int = 1, timeout_s: float = 8.0) -> None:
    """Create the missing topics for a cluster of `nodes` voters. Tasks never expire by age.

    Raises `Unavailable` if the broker does not answer, and `SettingsError` if it refuses.
    """
    admin, metadata = connect(kafka, timeout_s)
    missing = [topic for topic in topics if topic not in metadata.topics]
    if not missing:
        return
    brokers = _await_brokers(kafka, admin, len(metadata.brokers))
    futures = admin.create_topics(
        [new_topic(topic, brokers, nodes) for topic in missing], operation_timeout=timeout_s, request_timeout=timeout_s
    )
    for topic, future in futures.items():
        try:
            future.result(timeout=timeout_s)
        except TimeoutError as error:
            if _created_on_first_use(admin, topic, timeout_s):
                continue
            raise Unavailable(f"topic {topic} was not created at {kafka} within {timeout_s:g} s") from error
        except KafkaException as error:
            if error.args[0].name() == "TOPIC_ALREADY_EXISTS":
                # The future keeps the error, whose traceback would keep the admin client and its threads in a cycle.
                error.__traceback__ = None
                continue  # another node was faster
            if _created_on_first_use(admin, topic, timeout_s):
                continue
            if error.args[0].code() in (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.CLUSTER_AUTHORIZATION_FAILED):
                raise SettingsError(
                    f"Kafka does not let {KafkaAccess.of(kafka).user} create topic {topic}: allow `create` and `describe` for "
                    f"topics with the node's --prefix, or create the {len(missing)} missing topics yourself; see docs/operate/kafka.md"
                ) from None
            raise Unavailable(f"topic {topic} cannot be created at {kafka}: {error.args[0].str()}") from error


def _await_brokers(kafka: KafkaAccess | str, admin: AdminClient, count: int) -> int:
    """Wait briefly for the configured brokers, and return how many are up.

    Kafka lists only running brokers, and a topic that is created while only one is up keeps a single replica forever.
    """
    named = len(KafkaAccess.of(kafka).addresses.split(","))
    deadline = time.monotonic() + BROKERS_WITHIN_S
    while count < min(named, COPIES_MAX):
        if time.monotonic() >= deadline:
            _log.warning(
                "topics_get_few_copies brokers=%d named=%d: no more brokers are available, so new topics get fewer replicas",
                count,
                named,
            )
            break
        time.sleep(AGAIN_S)
        with contextlib.suppress(KafkaException):
            count = len(admin.list_topics(timeout=LEADERS_MAX_S).brokers)
    return count


def new_topic(topic: str, brokers: int, nodes: int) -> NewTopic:
    """Return the definition of a topic for the given numbers of brokers and voters."""
    copies = min(COPIES_MAX, max(1, brokers))
    return NewTopic(
        topic,
        num_partitions=partitions_of(topic, nodes),
        replication_factor=copies,
        config=with_copies({**wanted_settings(topic), "message.timestamp.type": "CreateTime"}, copies),
    )


def wanted_settings(topic: str) -> Settings:
    """Return the fixed settings of a topic. Results and history have none, because node settings determine theirs."""
    if is_results_topic(topic) or is_history_topic(topic):
        return {}
    return KEPT_FOR_EVER if is_dead_topic(topic) or is_owner_topic(topic) else OF_TASKS


def repair_topics(kafka: KafkaAccess | str, topics: Sequence[str], *, timeout_s: float = 8.0) -> int:
    """Fix the settings of topics that an operator or an older version created, and log those that cannot be fixed.

    Returns the lowest replication factor of the checked topics. Raises `Unavailable`.
    """
    admin = AdminClient(KafkaAccess.of(kafka).client({"log_level": 0}))
    try:
        found = admin.list_topics(timeout=timeout_s).topics
    except KafkaException as error:
        raise Unavailable(f"the topic metadata cannot be read from Kafka: {error}") from error
    wanted = {
        topic: with_copies(wanted_settings(topic), copies_of(found[topic]))
        for topic in topics
        if topic in found and found[topic].partitions and wanted_settings(topic)
    }
    say_how_to_repair(kafka, repair_settings(kafka, wanted, timeout_s=timeout_s), wanted)
    return min((copies_of(found[topic]) for topic in wanted), default=0)


def copies_of(found: Any) -> int:
    """Return the lowest replica count among the partitions in a topic's metadata."""
    return min(len(part.replicas) for part in found.partitions.values())


def keep_for(
    kafka: KafkaAccess | str, topic: str, kept_s: float, segment_s: float, *, timeout_s: float = 8.0
) -> str | None:
    """Set a topic's retention to `kept_s`, with no size limit. Return None, or the reason for a failure.

    Kafka deletes whole segments, which are closed after `segment_s`.
    """
    wanted = {
        "retention.ms": str(int(kept_s * 1000)),
        "retention.bytes": "-1",
        "segment.ms": str(int(segment_s * 1000)),
    }
    failed = repair_settings(kafka, {topic: wanted}, timeout_s=timeout_s)
    return f"retention of {topic} was not set: {failed[topic]}" if failed else None


def keep_bytes(kafka: KafkaAccess | str, topic: str, size_bytes: int, kept_s: float, *, timeout_s: float = 8.0) -> None:
    """Limit a single-partition topic to `size_bytes` per broker and to an age of `kept_s`.

    If the settings cannot be changed, log the command that changes them.
    """
    segment_bytes = max(
        SEGMENT_BYTES_MIN, size_bytes // SEGMENTS
    )  # Kafka deletes only whole segments, so one segment is subtracted from the limit
    wanted = {
        topic: {
            "retention.ms": str(int(kept_s * 1000)),
            "retention.bytes": str(max(0, size_bytes - segment_bytes)),
            "segment.bytes": str(segment_bytes),
        }
    }
    failed = repair_settings(kafka, wanted, timeout_s=timeout_s)
    say_how_to_repair(kafka, failed, wanted)


def delete_below(kafka: KafkaAccess | str, offsets: Mapping[tuple[str, int], int], *, timeout_s: float = 8.0) -> None:
    """Delete the records of each (topic, partition) below its offset, and wait for the result. Raises `Unavailable`."""
    deleter = RecordDeleter(kafka)
    deadline = time.monotonic() + timeout_s
    while not deleter.knows_leaders(offsets, deadline - time.monotonic()):
        if time.monotonic() + AGAIN_S > deadline:
            raise Unavailable("records were not deleted: their partitions have no leader in Kafka")
        time.sleep(AGAIN_S)
    for part, future in deleter.start(offsets, deadline - time.monotonic()).items():
        try:
            future.result(max(0.0, deadline - time.monotonic()))
        except (KafkaException, TimeoutError) as error:
            raise Unavailable(
                f"records of {part.topic} below offset {part.offset} were not deleted: {error}"
            ) from error


class RecordDeleter:
    """Deletes records in the background. A failed deletion is covered by the next one, which has a higher offset.

    It deletes only if the client library knows the partition's leader. Otherwise the library looks the leader up, and
    crashes the process if metadata of another topic arrives meanwhile (seen with librdkafka 2.16.0; see `lag.py`). The
    library forgets leaders after 15 minutes.
    """

    def __init__(self, kafka: KafkaAccess | str) -> None:
        self._kafka = KafkaAccess.of(kafka)
        self._admin: AdminClient | None = None
        self._used_s = 0.0
        self._led: set[tuple[str, int]] = set()
        self._look_at, self._patience_s = 0.0, LEADERS_S

    def delete_below(self, offsets: Mapping[tuple[str, int], int]) -> None:
        """Start deleting the records of each (topic, partition) below its offset, without waiting for the result."""
        if offsets and self.knows_leaders(offsets, self._patience_s):
            with contextlib.suppress(KafkaException):
                self.start(offsets, DELETED_S)

    def close_if_idle(self) -> None:
        """Drop the Kafka client once its requests are over. The next deletion creates another."""
        if self._admin is not None and time.monotonic() >= self._used_s + DELETER_KEPT_S:
            self._admin, self._led = None, set()  # a new client knows no leaders

    def _client(self) -> AdminClient:
        if self._admin is None:
            self._admin = AdminClient(self._kafka.client({"log_level": 0}))
        self._used_s = time.monotonic()
        return self._admin

    def knows_leaders(self, places: Collection[tuple[str, int]], timeout_s: float) -> bool:
        """Return whether all these partitions have a known leader. Asks Kafka once a minute, or if one is missing."""
        now = time.monotonic()
        if now >= self._look_at or not self._led.issuperset(places):
            self._look_at = now + LEADERS_EVERY_S
            try:
                found = self._client().list_topics(timeout=max(0.0, timeout_s)).topics
            except KafkaException:
                self._led, self._patience_s = set(), min(2 * self._patience_s, LEADERS_MAX_S)
                return False
            self._led = {
                (topic, number)
                for topic, each in found.items()
                for number, partition in each.partitions.items()
                if partition.leader >= 0
            }
        return self._led.issuperset(places)

    def start(self, offsets: Mapping[tuple[str, int], int], timeout_s: float) -> dict[TopicPartition, Future[Any]]:
        """Start the deletions. Call this only after `knows_leaders` returned true. Raises `KafkaException`."""
        asked = [TopicPartition(topic, number, offset) for (topic, number), offset in offsets.items()]
        return self._client().delete_records(asked, request_timeout=timeout_s, operation_timeout=timeout_s)


def _created_on_first_use(admin: AdminClient, topic: str, timeout_s: float) -> bool:
    """Try to create a topic by requesting its metadata, because librdkafka's mock broker lacks CreateTopics."""
    with contextlib.suppress(KafkaException):
        found = admin.list_topics(topic, timeout=timeout_s).topics.get(topic)
        return found is not None and found.error is None and len(found.partitions) > 0
    return False
