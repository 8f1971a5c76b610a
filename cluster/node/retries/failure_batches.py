"""Collects retry and dead-letter records, so that a storm of failures makes few requests to Kafka.

These records are spread over all partitions, and each partition takes a request of its own. After a write, the next one
therefore waits in proportion to its size. An occasional failure is written without delay.
"""

from __future__ import annotations

from typing import NamedTuple

GATHER_S = 0.025  # the longest wait
GATHER_S_PER_RECORD = 0.001


class Failures(NamedTuple):
    """Records that are written together. Without a `partition`, each goes to that of its key."""

    topic: str
    partition: int | None
    keys: list[int]
    values: list[bytes]


class FailureBatches:
    """The records that have not been passed to the producer yet. Not thread-safe."""

    def __init__(self) -> None:
        self._batches: dict[tuple[str, int | None], Failures] = {}
        self._due = 0.0

    def add(self, topic: str, partition: int | None, key: int, value: bytes) -> None:
        if (batch := self._batches.get((topic, partition))) is None:
            batch = self._batches[topic, partition] = Failures(topic, partition, [], [])
        batch.keys.append(key)
        batch.values.append(value)

    def take_due(self, now: float) -> list[Failures]:
        """Remove and return the batches to write now."""
        if not self._batches or now < self._due:
            return []
        batches, self._batches = list(self._batches.values()), {}
        self._due = now + min(GATHER_S, GATHER_S_PER_RECORD * sum(len(batch.keys) for batch in batches))
        return batches

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the caller may sleep before it must call `take_due`."""
        return min(longest_s, max(0.0, self._due - now)) if self._batches else longest_s
