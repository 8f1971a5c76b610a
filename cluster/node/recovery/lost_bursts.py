"""Makes the table of debounced tasks (`ordering/bursts.py`) agree with Kafka again, after either has lost data."""

from __future__ import annotations

from contextlib import suppress

from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.node.dispatch.parked import blocked_keys
from quorate.cluster.node.ordering.burst_rebuild import QueuedRevision, rebuilding_commands, stored_revisions
from quorate.cluster.node.ordering.bursts import ROWS_MAX, BurstTable, drop
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.delayed_record import decode_delayed
from quorate.cluster.values.formats.envelope import REVISION, decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.log.topics import delay_topics
from quorate.consensus import KeyService

KAFKA_TIMEOUT_S = 8.0


def drop_lost_bursts(kafka: KafkaAccess | str, prefix: str, ledger: KeyService, bursts: BurstTable) -> bool:
    """Remove the bursts whose record was deleted with its topic. Closing one would block its debounce key forever.

    The result is False if a running task has no record, and the caller must then call again later. Raises
    `Unavailable`, `ConsensusError` or `TimeoutError`.
    """
    if not (expected := stored_revisions(bursts)):
        return True
    claims = ledger.claims_among([key for _, key, _ in expected])
    claimed = blocked_keys(claims, ledger, own_is_free=False)
    lost = expected - {record.row for record in _queued(kafka, prefix)}
    claimed |= blocked_keys(ledger.claims_among([key for _, key, _ in lost]), ledger, own_is_free=False)
    rows = [row for row in lost if row[1] not in claimed]
    for first in range(0, len(rows), ROWS_MAX):
        ledger.command(drop(rows[first : first + ROWS_MAX]))
    return claimed.isdisjoint(key for _, key, _ in lost)


def rebuild_bursts(kafka: KafkaAccess | str, prefix: str, ledger: KeyService, bursts: BurstTable, now_ms: int) -> None:
    """Enter the queued bursts in a new or restored ledger. Raises like `drop_lost_bursts`."""
    for command in rebuilding_commands(bursts, _queued(kafka, prefix), now_ms):
        ledger.command(command)


def _queued(kafka: KafkaAccess | str, prefix: str) -> set[QueuedRevision]:
    """Return the unfinished records of debounced tasks, including delayed ones."""
    found, tiers, name = set[QueuedRevision](), set(delay_topics(prefix)), REVISION.encode()
    with OpenRecords.of_cluster(kafka, prefix, KAFKA_TIMEOUT_S, delayed=True) as records:
        for topic, messages in records.batches():
            for message in messages:
                if name in (value := message.value() or b""):
                    with suppress(RecordError):
                        delayed = decode_delayed(value) if topic in tiers else None
                        task = decode_envelope(delayed.value if delayed else decode_logged(value)[1])
                        if task.revision:
                            key, due_ms = decode_key(message.key()), delayed.due_ms if delayed and not task.after else 0
                            found.add(QueuedRevision(task.order, key, task.revision, task.submitted_ms, due_ms))
    return found
