"""Deletes old dead-letter records that were retried or discarded, so that Kafka's disks do not fill up.

Such a record is called *settled*. The ledger is the state that Raft replicates to every node. It has the final outcome
of each task, by the task's integer key. A *place* is a record's partition and offset.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from quorate.cluster.engine.outcomes.dead_search import FINAL_FAILURES, task_key_of
from quorate.cluster.kafka.queries.topic_slice import TopicSlice
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.log.records import StoredRecord

RETENTION_S = 7 * 86_400.0  # so that operators can still see what happened to them
SWEEP_EVERY_S = 600.0
KAFKA_TIMEOUT_S = 5.0


class SettledRecords:
    """Deletes settled records `kept_s` after they were written.

    `outcome_of(key)` returns a key's outcome in the ledger, or "". `is_settled(key, place)` returns whether this node
    knows the record to be retried or discarded.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        topic: str,
        *,
        outcome_of: Callable[[int], str],
        is_settled: Callable[[int, str], bool],
        kept_s: float = RETENTION_S,
    ) -> None:
        self._kafka, self._topic = kafka, topic
        self._deleter = RecordDeleter(kafka)
        self._outcome_of, self._is_settled, self._kept_s = outcome_of, is_settled, kept_s
        self._sweep_at = 0.0

    def sweep(self) -> None:
        """Delete each partition up to its first recent or unsettled record, if that is due. Raises `Unavailable`."""
        self._deleter.close_if_idle()
        if time.monotonic() < self._sweep_at:
            return
        self._sweep_at = time.monotonic() + SWEEP_EVERY_S
        cutoff_ms = int((time.time() - self._kept_s) * 1000)
        below: dict[tuple[str, int], int] = {}
        with TopicSlice(self._kafka, self._topic, timeout_s=KAFKA_TIMEOUT_S) as topic:
            for partition, (low, _) in topic.ends.items():
                for record in topic.records("", {partition: low}):
                    if record.stored_ms > cutoff_ms or self._is_unsettled(record):
                        break
                    below[self._topic, partition] = record.offset + 1
        self._deleter.delete_below(below)

    def _is_unsettled(self, record: StoredRecord) -> bool:
        """Return whether this is a dead record that an operator has yet to retry or discard."""
        one = decode_dead(record.value)
        if not isinstance(one, DeadRecord):
            return False
        key = task_key_of(record.key, one)  # the task's key, or 0 if the record is not a task
        is_dead = not key or self._outcome_of(key) in FINAL_FAILURES  # otherwise it ran again and succeeded
        return is_dead and not self._is_settled(key, record.place)
