"""Adds partitions to the task topic when a cluster gets more Raft voters, so that each voter can own some.

Kafka cannot remove partitions. Their number changes which partition a key goes to, but no guarantee depends on that.
"""

from __future__ import annotations

import logging
import shlex
from collections.abc import Sequence

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.cimpl import NewPartitions

from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.topics.topic_settings import tool
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.topics import partitions_of

_log = logging.getLogger(__name__)


def add_partitions(kafka: KafkaAccess | str, topics: Sequence[str], *, nodes: int, timeout_s: float = 8.0) -> None:
    """Add the partitions that `nodes` voters need, or log how to. Raises `Unavailable` and `SettingsError`."""
    admin, metadata = connect(kafka, timeout_s, topics)
    requests = [
        NewPartitions(topic, wanted)
        for topic in topics
        if topic in metadata.topics
        and 0 < len(metadata.topics[topic].partitions) < (wanted := partitions_of(topic, nodes))
    ]
    for topic, future in (admin.create_partitions(requests, request_timeout=timeout_s) if requests else {}).items():
        try:
            future.result(timeout_s)
        except (KafkaException, TimeoutError) as error:
            if isinstance(error, KafkaException) and error.args[0].code() == KafkaError.INVALID_PARTITIONS:
                continue  # another node was faster
            command = how_to_add(kafka, topic, partitions_of(topic, nodes))
            _log.warning("too_few_partitions topic=%s nodes=%d why=%s do=%s", topic, nodes, error, command)


def how_to_add(kafka: KafkaAccess | str, topic: str, partitions: int) -> str:
    """Return the command with which a Kafka administrator adds the partitions."""
    return f"{tool(kafka, 'kafka-topics.sh')} --alter --topic {shlex.quote(topic)} --partitions {partitions}"
