"""The topics of a cluster, created on start when missing (shell around the admin client)."""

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
LEADERS_S = 0.5  # to wait for Kafka's answer; what is not deleted now is deleted later
LEADERS_MAX_S = 4.0  # where that was too short
DELETED_S = 8.0
DELETER_KEPT_S = DELETED_S + 2.0  # requests are asynchronous, so the client must outlive them
AGAIN_S = 0.1
SEGMENTS = 8
SEGMENT_BYTES_MIN = 1024 * 1024  # Kafka takes no less

_log = logging.getLogger(__name__)


def ensure_topics(kafka: KafkaAccess | str, topics: Sequence[str], *, nodes: int = 1, timeout_s: float = 8.0) -> None:
    """Creates what is missing, for a cluster of so many nodes; tasks never expire by time. Raises `Unavailable` when the broker does not
    answer, and `SettingsError` when it refuses."""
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
    """How many there are. Kafka says so only of those that are up, and a topic that is made beside one broker has one copy for ever."""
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
    """As a node makes it where there are so many brokers and nodes."""
    copies = min(COPIES_MAX, max(1, brokers))
    return NewTopic(
        topic,
        num_partitions=partitions_of(topic, nodes),
        replication_factor=copies,
        config=with_copies({**wanted_settings(topic), "message.timestamp.type": "CreateTime"}, copies),
    )


def wanted_settings(topic: str) -> Settings:
    """Of tasks, what is done with is deleted by whole segments. Results and the history have settings that follow from those of nodes."""
    if is_results_topic(topic) or is_history_topic(topic):
        return {}
    return KEPT_FOR_EVER if is_dead_topic(topic) or is_owner_topic(topic) else OF_TASKS


def repair_topics(kafka: KafkaAccess | str, topics: Sequence[str], *, timeout_s: float = 8.0) -> int:
    """Sets what topics need that somebody else made, or an older version; logs what is not allowed. -> how many copies each has at least.
    Raises `Unavailable`."""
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
    """`found`: a topic's metadata. Of the partition that has the fewest."""
    return min(len(part.replicas) for part in found.partitions.values())


def keep_for(
    kafka: KafkaAccess | str, topic: str, kept_s: float, segment_s: float, *, timeout_s: float = 8.0
) -> str | None:
    """Records of this topic are deleted when they are older than `kept_s`, however many they are; by segments, which are closed after
    `segment_s`. None, or why the topic could not be set so.
    """
    wanted = {
        "retention.ms": str(int(kept_s * 1000)),
        "retention.bytes": "-1",
        "segment.ms": str(int(segment_s * 1000)),
    }
    failed = repair_settings(kafka, {topic: wanted}, timeout_s=timeout_s)
    return f"retention of {topic} was not set: {failed[topic]}" if failed else None


def keep_bytes(kafka: KafkaAccess | str, topic: str, size_bytes: int, kept_s: float, *, timeout_s: float = 8.0) -> None:
    """Each broker keeps so much of this topic of one partition at most, and nothing older. Where that may not be set, the log has the
    command."""
    segment_bytes = max(
        SEGMENT_BYTES_MIN, size_bytes // SEGMENTS
    )  # the oldest is deleted as a whole, and the newest comes on top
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
    """Deletes the records of (topic, partition) below an offset. Raises `Unavailable`."""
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
    """Deletes records in the background, as a service to the disk: what fails is asked again with the next, higher offset.

    Only where the library knows the leader: else it asks for that first, and takes the process with it if it hears of another topic in that
    moment (seen with librdkafka 2.16.0; see `lag.py`). It forgets leaders after 15 minutes."""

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
        """Of all these. Asks Kafka once a minute, and sooner when one is missing."""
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
        """Only when the leaders are known. Raises `KafkaException`."""
        asked = [TopicPartition(topic, number, offset) for (topic, number), offset in offsets.items()]
        return self._client().delete_records(asked, request_timeout=timeout_s, operation_timeout=timeout_s)


def _created_on_first_use(admin: AdminClient, topic: str, timeout_s: float) -> bool:
    """librdkafka's in-process broker has no CreateTopics; it makes a topic when its metadata is asked for."""
    with contextlib.suppress(KafkaException):
        found = admin.list_topics(topic, timeout=timeout_s).topics.get(topic)
        return found is not None and found.error is None and len(found.partitions) > 0
    return False
