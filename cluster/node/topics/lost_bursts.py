"""Makes the table of debounced tasks (`ordering/bursts.py`) agree with Kafka again, after either has lost data."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.node.dispatch.held import blocked_keys
from quorate.cluster.node.ordering.bursts import ROWS_MAX, BurstTable, Revision, close, drop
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
    if not (expected := _expected(bursts)):
        return True
    claims = ledger.claims_among([key for _, key, _ in expected])
    claimed = blocked_keys(claims, ledger, own_is_free=False)
    lost = expected - _queued(kafka, prefix)
    claimed |= blocked_keys(ledger.claims_among([key for _, key, _ in lost]), ledger, own_is_free=False)
    _apply(ledger, drop, [row for row in lost if row[1] not in claimed])
    return claimed.isdisjoint(key for _, key, _ in lost)


def rebuild_bursts(kafka: KafkaAccess | str, prefix: str, ledger: KeyService, bursts: BurstTable) -> None:
    """Close each queued burst at its newest record, in a new or restored ledger. Raises like `drop_lost_bursts`."""
    expected, queued = _expected(bursts), _queued(kafka, prefix)
    _apply(ledger, drop, list(expected - queued))
    newest = {key: (order, key, revision) for order, key, revision in sorted(queued)}
    _apply(ledger, partial(close, is_forced=True), list(newest.values()))  # a later burst has a higher key


def _expected(bursts: BurstTable) -> set[Revision]:
    return {(burst.order, key, burst.stored) for key, burst in bursts.items() if burst.stored}


def _queued(kafka: KafkaAccess | str, prefix: str) -> set[Revision]:
    """Return the unfinished records of debounced tasks, including delayed ones."""
    found, tiers, name = set[Revision](), set(delay_topics(prefix)), REVISION.encode()
    with OpenRecords.of_cluster(kafka, prefix, KAFKA_TIMEOUT_S, delayed=True) as records:
        for topic, messages in records.batches():
            for message in messages:
                if name in (value := message.value() or b""):
                    with suppress(RecordError):
                        value = decode_delayed(value).value if topic in tiers else decode_logged(topic, value)[1]
                        if (envelope := decode_envelope(value)).revision:
                            found.add((envelope.order, decode_key(message.key()), envelope.revision))
    return found


def _apply(ledger: KeyService, command: Callable[[Sequence[Revision]], list[Any]], rows: list[Revision]) -> None:
    for first in range(0, len(rows), ROWS_MAX):
        ledger.command(command(rows[first : first + ROWS_MAX]))
