"""Counts the unfinished tasks in Kafka by handler, to show what will run after a ledger is restored."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import decode_delayed
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.log.topics import delay_topics

UNREADABLE = "(unreadable)"


def uncompleted_tasks(
    kafka: KafkaAccess | str, prefix: str, is_executed: Callable[[int], bool], *, timeout_s: float = 8.0
) -> Counter[str]:
    """Count the queued, delayed and retrying tasks that were not executed. Raises `Unavailable`."""
    found: Counter[str] = Counter()
    seen, tiers = set[int](), set(delay_topics(prefix))
    with OpenRecords.of_cluster(kafka, prefix, timeout_s, delayed=True) as records:
        for topic, messages in records.batches():
            for message in messages:
                key = int.from_bytes(message.key() or b"", "big")
                if key not in seen and not is_executed(key):
                    seen.add(key)
                    found[_handler(topic, message.value() or b"", is_delayed=topic in tiers)] += 1
    return found


def _handler(topic: str, value: bytes, *, is_delayed: bool) -> str:
    try:
        if is_delayed:
            return decode_envelope(decode_delayed(value).value).handler
        queue, _ = decode_logged(topic, value)
        return queue.handler
    except RecordError:
        return UNREADABLE
