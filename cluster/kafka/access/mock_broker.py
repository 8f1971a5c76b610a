"""The in-process broker that the demo uses if Java or Kafka is not available."""

from __future__ import annotations

from collections.abc import Sequence

from confluent_kafka import Producer

from quorate.cluster.kafka.access import client_disposal


class MockBroker:
    """librdkafka's in-process broker, for the demo only: it forgets everything when this process ends.

    The broker has no API for creating topics, but it creates a topic when a producer requests its metadata. `start`
    does that for each of `topics`, which must therefore list every topic that will be used.
    """

    def __init__(self, topics: Sequence[str]) -> None:
        self._topics = topics
        self._owner: Producer | None = None

    def start(self) -> str:
        """Start the broker, and return its bootstrap address on loopback."""
        self._owner = client_disposal.Producer(
            {"test.mock.num.brokers": 1, "log_level": 2, "bootstrap.servers": "unused"}
        )
        metadata = self._owner.list_topics(timeout=10)
        for topic in self._topics:
            self._owner.list_topics(topic, timeout=10)
        broker = next(iter(metadata.brokers.values()))
        return f"{broker.host}:{broker.port}"

    def stop(self) -> None:
        self._owner = None
