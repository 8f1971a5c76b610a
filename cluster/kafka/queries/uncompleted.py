"""Tasks that stand in Kafka and are not completed, told by handler: what a ledger that was restored will meet (shell)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.values.envelope import decode_envelope
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.topics import task_topics

UNREADABLE = "(unreadable)"


def uncompleted_tasks(
    kafka: KafkaAccess | str, prefix: str, is_executed: Callable[[int], bool], *, timeout_s: float = 8.0
) -> Counter[str]:
    """Those of the lanes that were not executed. Delayed and parked ones wait elsewhere. Raises `Unavailable`."""
    found: Counter[str] = Counter()
    seen: set[int] = set()
    for topic in task_topics(prefix):
        with OpenRecords(kafka, [topic], group=topic, timeout_s=timeout_s) as records:
            for raw_key, value in (record for piece in records.read() for record in piece):
                key = int.from_bytes(raw_key or b"", "big")
                if key not in seen and not is_executed(key):
                    seen.add(key)
                    found[_handler(value)] += 1
    return found


def _handler(value: bytes | None) -> str:
    try:
        return decode_envelope(value).handler
    except RecordError:
        return UNREADABLE
