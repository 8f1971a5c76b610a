"""Reads the owner topic (`owner_record.py`), and looks for other signs that a cluster uses the topics (shell)."""

from __future__ import annotations

import time
from collections.abc import Sequence

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from quorate.cluster.kafka.queries.span_reader import has_had_records
from quorate.cluster.kafka.queries.topic_slice import TopicSlice
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.owner_record import Owner, owner_of
from quorate.cluster.values.topics import all_groups, keyed_topics, owner_topic

PARTITION = 0  # the only one that nodes make
ASK_S = 8.0
EMPTY_EVERY_S = 0.5


class TopicOwner:
    """Each call raises `Unavailable` when Kafka does not answer, and `SettingsError` where it refuses."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str) -> None:
        self._kafka, self._prefix, self.topic = kafka, prefix, owner_topic(prefix)

    def read(self, *, create: bool = True) -> Owner | None:
        """Return the current owner, if there is one. With `create`, a missing owner topic is created."""
        if create:
            ensure_topics(self._kafka, [self.topic])
        with TopicSlice(self._kafka, self.topic, timeout_s=ASK_S) as topic:
            return owner_of((record.offset, record.value) for record in topic.records("", {PARTITION: 0}))

    def has_readers(self, within_s: float) -> bool:
        """Return whether the topics still have consumers after `within_s`. Kafka lists killed ones for some seconds."""
        admin = AdminClient(KafkaAccess.of(self._kafka).client({"log_level": 0}))
        deadline = time.monotonic() + within_s
        while _count_members(admin, all_groups(self._prefix)):
            if time.monotonic() >= deadline:
                return True
            time.sleep(EMPTY_EVERY_S)
        return False

    def were_used(self) -> bool:
        """Return whether a task was ever written to the topics, even if its record has been deleted since."""
        return has_had_records(self._kafka, keyed_topics(self._prefix), timeout_s=ASK_S)


def _count_members(admin: AdminClient, groups: Sequence[str]) -> int:
    try:
        found = [future.result(ASK_S) for future in admin.describe_consumer_groups(list(groups)).values()]
    except (KafkaException, TimeoutError) as error:
        raise Unavailable(f"the consumer groups of the topics cannot be read from Kafka: {error}") from error
    return sum(len(group.members) for group in found)
