"""Writes and reads records of the task topic directly."""

from __future__ import annotations

from quorate.cluster.kafka.queries.search import read_topic
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, encode_envelope
from quorate.cluster.values.formats.log_record import decode_logged, header_of, is_checkpoint, queue_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import DEFAULT_LANE, tasks_topic

WITHIN_S = 60.0


def task_record(envelope: Envelope, lane: str = DEFAULT_LANE) -> bytes:
    """Return the record that a submit of this task would write."""
    return header_of(queue_of(envelope, "normal", lane)) + encode_envelope(envelope)


def logged_tasks(kafka: str, prefix: str) -> list[tuple[int, QueueId, Envelope]]:
    """Return the key, queue and envelope of every task in the task topic, including finished ones."""
    topic, found = tasks_topic(prefix), []
    for record in read_topic(kafka, topic, WITHIN_S):
        if not is_checkpoint(record.value):
            queue, envelope = decode_logged(record.value)
            found.append((int.from_bytes(record.key, "big"), queue, decode_envelope(envelope)))
    return found
