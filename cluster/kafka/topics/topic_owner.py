"""Reads the owner topic (`owner_record.py`), and looks for other signs that a cluster uses the topics.

The owner topic records which cluster owns the topics with a given prefix. A node consults it before it uses them, so
that two clusters do not share topics by mistake.
"""

from __future__ import annotations

from quorate.cluster.kafka.queries.record_keys import has_had_records
from quorate.cluster.kafka.queries.search import read_topic
from quorate.cluster.kafka.topics.heartbeat import PARTITION
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.owner_record import Owner, owner_of
from quorate.cluster.values.log.topics import keyed_topics, legacy_topics, owner_topic

REQUEST_TIMEOUT_S = 8.0


class TopicOwner:
    """Inspects a prefix. Methods raise `Unavailable` if Kafka does not answer, and `SettingsError` if it refuses."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str) -> None:
        self._kafka = kafka
        self._prefix = prefix
        self.topic = owner_topic(prefix)

    def read(self, *, create: bool = True) -> Owner | None:
        """Return the current owner, if there is one. With `create`, a missing owner topic is created."""
        if create:
            ensure_topics(self._kafka, [self.topic])
        records = read_topic(self._kafka, self.topic, REQUEST_TIMEOUT_S)
        return owner_of((record.offset, record.value) for record in records if record.partition == PARTITION)

    def were_used(self) -> bool:
        """Return whether a task was ever written to the topics, even if its record has been deleted since."""
        topics = [*keyed_topics(self._prefix), *legacy_topics(self._prefix)]
        return has_had_records(self._kafka, topics, timeout_s=REQUEST_TIMEOUT_S)
