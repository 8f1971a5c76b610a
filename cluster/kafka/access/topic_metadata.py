"""Asks Kafka about named topics. A shared Kafka may have thousands of others, so nothing here lists all topics.

The client library's metadata request names either one topic or all. An admin client can describe many topics in one
request, but it needs a connection of its own. So the topics are requested one by one, unless that proves slow.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Future
from typing import Any
from weakref import WeakValueDictionary

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicCollection
from confluent_kafka.admin import AdminClient, ClusterMetadata, PartitionMetadata, TopicMetadata  # type: ignore[attr-defined]

from quorate.cluster.kafka.access.clients import new_admin
from quorate.cluster.values.configuration.kafka_access import KafkaAccess

ABSENT = (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.TOPIC_AUTHORIZATION_FAILED)  # an ACL hides a topic
ONE_BY_ONE_S = 0.2  # if the remaining requests would take longer, an admin client describes their topics
ADMIN_REQUESTS = 6  # about as many round trips as a new admin client needs for its first answer

# The admin clients that their owners keep open anyway. Borrowing one saves a login.
open_admins: WeakValueDictionary[KafkaAccess, AdminClient] = WeakValueDictionary()


def topic_metadata(
    client: Consumer | AdminClient, topics: Iterable[str], timeout_s: float, kafka: KafkaAccess | str | None = None
) -> Any:
    """Return the cluster's metadata with those of `topics` that exist. Raises `KafkaException`.

    `topics` must not be empty, and `timeout_s` applies to each request. With `kafka`, an admin client may answer
    instead. Without it, `client` makes every request, and so learns the leaders of the partitions.
    """
    left, found = list(topics), dict[str, TopicMetadata]()
    metadata: ClusterMetadata | None = None
    while left:
        topic, started_at, is_connected = left.pop(0), time.monotonic(), metadata is not None
        metadata = client.list_topics(topic, timeout=timeout_s)
        if (one := metadata.topics.get(topic)) is not None and (one.error is None or one.error.code() not in ABSENT):
            found[topic] = one
        request_s = time.monotonic() - started_at
        is_slow = is_connected and len(left) > 1 and request_s * len(left) > ONE_BY_ONE_S
        # Describing topics needs a controller, which librdkafka's mock broker lacks.
        if kafka is not None and is_slow and metadata.controller_id in metadata.brokers:
            admin = client if isinstance(client, AdminClient) else open_admins.get(KafkaAccess.of(kafka))
            admin = new_admin(kafka) if admin is None else admin
            described, left = _describe(admin, left, max(timeout_s, ADMIN_REQUESTS * request_s))
            found |= described
            kafka = None  # the topics that got no answer are requested one by one
    assert metadata is not None, "no topic was named"
    metadata.topics = found
    return metadata


def _describe(
    admin: AdminClient, topics: Sequence[str], timeout_s: float
) -> tuple[dict[str, TopicMetadata], list[str]]:
    """Return the topics that exist, and those about which Kafka has said nothing."""
    answers: Mapping[str, Future[Any]] = admin.describe_topics(TopicCollection(list(topics)), request_timeout=timeout_s)
    deadline, found, unanswered = time.monotonic() + timeout_s, dict[str, TopicMetadata](), list[str]()
    for topic, answer in answers.items():
        try:
            # `result()` would raise the error, creating a reference cycle that keeps the admin client's threads alive.
            error = answer.exception(max(0.0, deadline - time.monotonic()))
        except TimeoutError:
            unanswered.append(topic)
            continue
        if error is None:
            found[topic] = _as_metadata(answer.result())
        elif not is_absent(error):
            unanswered.append(topic)
    return found, unanswered


def is_absent(error: BaseException) -> bool:
    """Return whether the error says that a topic does not exist, as far as this client may know."""
    return isinstance(error, KafkaException) and error.args[0].code() in ABSENT


def _as_metadata(description: Any) -> TopicMetadata:
    topic = TopicMetadata()
    topic.topic = description.name
    for one in description.partitions:
        partition = topic.partitions[one.id] = PartitionMetadata()
        partition.id, partition.leader = one.id, -1 if one.leader is None else one.leader.id
        partition.replicas = [replica.id for replica in one.replicas]
    return topic
