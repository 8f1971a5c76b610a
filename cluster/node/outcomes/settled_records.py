"""Dead tasks that somebody has dealt with leave Kafka, or its disks would fill (shell)."""

from __future__ import annotations

import time
from collections.abc import Callable

from quorate.cluster.engine.outcomes.dead_search import FINAL_FAILURES, is_task
from quorate.cluster.kafka.queries.topic_slice import TopicSlice
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.values.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.records import StoredRecord

KEPT_S = 7 * 86_400.0  # for those who look what became of them
LOOK_EVERY_S = 600.0
ASK_S = 5.0


class SettledRecords:
    """`outcome_of(key)`: how it was marked, "" if it was not. `is_settled(key, place)`: as this node knows. `kept_s`: since they died."""

    def __init__(
        self,
        kafka: KafkaAccess | str,
        topic: str,
        *,
        outcome_of: Callable[[int], str],
        is_settled: Callable[[int, str], bool],
        kept_s: float = KEPT_S,
    ) -> None:
        self._kafka, self._topic = kafka, topic
        self._deleter = RecordDeleter(kafka)
        self._outcome_of, self._is_settled, self._kept_s = outcome_of, is_settled, kept_s
        self._look_at = 0.0

    def sweep(self) -> None:
        """Now and then. Kafka deletes from the beginning of a partition: the first open one keeps all behind it. Raises `Unavailable`."""
        self._deleter.close_if_idle()
        if time.monotonic() < self._look_at:
            return
        self._look_at = time.monotonic() + LOOK_EVERY_S
        old_ms = int((time.time() - self._kept_s) * 1000)
        below: dict[tuple[str, int], int] = {}
        with TopicSlice(self._kafka, self._topic, timeout_s=ASK_S) as topic:
            for partition, (low, _) in topic.ends.items():
                for record in topic.records("", {partition: low}):
                    if record.stored_ms > old_ms or self._is_open(record):
                        break
                    below[self._topic, partition] = record.offset + 1
        self._deleter.delete_below(below)

    def _is_open(self, record: StoredRecord) -> bool:
        one = decode_dead(record.value)
        if not isinstance(one, DeadRecord):
            return False
        key = is_task(record.key, one)
        is_dead = not key or self._outcome_of(key) in FINAL_FAILURES  # else it ran again, and succeeded
        return is_dead and not self._is_settled(key, record.place)
