"""Deletes old records from the dead-letter topic, so that Kafka's disks do not fill up.

A dead-letter record must be kept until it is *settled*, which means that an operator has retried or discarded it. Kafka
can delete only from the start of a partition, so each partition is deleted up to the first record that is still needed.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from quorate.cluster.kafka.queries.search import open_search
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.node.dead_letters.dead_search import FINAL_FAILURES, decode_task
from quorate.cluster.node.dependencies.links import RETRY_LINK_MS
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.log.records import StoredRecord

RETENTION_S = RETRY_LINK_MS / 1000  # the links of retries are rebuilt from these records
SWEEP_EVERY_S = 600.0
KAFKA_TIMEOUT_S = 5.0


class SettledRecords:
    """Deletes settled records `kept_s` after they were written.

    `outcome_of(key)` returns the outcome that the cluster has recorded for the task with this ID, or "".
    `is_settled(key, place)` returns whether this node knows that the record at `place` ("PARTITION:OFFSET") is settled.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        topic: str,
        *,
        outcome_of: Callable[[int], str],
        is_settled: Callable[[int, str], bool],
        kept_s: float = RETENTION_S,
        watch: TopicWatch | None = None,
    ) -> None:
        self._kafka = kafka
        self._topic = topic
        watch = watch or TopicWatch(kafka)
        self._deleter = RecordDeleter(kafka, watch.problems)
        self._follower = TopicFollower(watch, [topic])
        self._outcome_of = outcome_of
        self._is_settled = is_settled
        self._kept_s = kept_s
        self._sweep_at = 0.0

    def sweep(self) -> None:
        """Delete each partition up to its first recent or unsettled record. Raises `Unavailable`.

        This may be called often: it sweeps at most once in `SWEEP_EVERY_S`.
        """
        self._deleter.close_if_idle()
        if time.monotonic() < self._sweep_at:
            return
        self._sweep_at = time.monotonic() + SWEEP_EVERY_S
        self._follower.take_replaced()  # no offsets are kept between sweeps
        cutoff_ms = int((time.time() - self._kept_s) * 1000)
        first_kept_offsets: dict[tuple[str, int], int] = {}  # by topic and partition
        with open_search(self._kafka, [self._topic], KAFKA_TIMEOUT_S) as search:
            for partition, span in search.bounds().items():
                for record in search.records(Cursor({partition: span})):
                    if record.stored_ms > cutoff_ms or self._is_unsettled(record):
                        break
                    first_kept_offsets[partition] = record.offset + 1
        if first_kept_offsets and self._follower.verify(KAFKA_TIMEOUT_S):
            self._deleter.delete_below(first_kept_offsets)

    def _is_unsettled(self, record: StoredRecord) -> bool:
        """Return whether this is a dead record that an operator has yet to retry or discard."""
        decoded = decode_dead(record.value)
        if not isinstance(decoded, DeadRecord):  # the topic also has a record of each retry or discard
            return False
        key, _ = decode_task(record.key, decoded)  # the task's key, or 0 if the record is not a task
        # A task that ran again and succeeded needs no operator, although it has a dead-letter record.
        is_still_dead = not key or self._outcome_of(key) in FINAL_FAILURES
        return is_still_dead and not self._is_settled(key, record.place)
