"""Resolved dead tasks are deleted from Kafka, and unresolved ones are kept."""

from __future__ import annotations

import queue
import time

from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.dead_letters.settled_records import SettledRecords
from quorate.cluster.values.formats.dead_record import Settlement, Verb, encode_dead, encode_settlement
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.log.topics import dead_topic

WITHIN_S = 20.0
DONE, SUCCEEDED, OPEN, BEHIND = 1, 2, 3, 4


def test_resolved_records_are_deleted_up_to_the_first_unresolved_one(kafka: str, topic_prefix: str) -> None:
    # Given four dead records of one partition, and a settlement
    topic = dead_topic(topic_prefix)
    ensure_topics(kafka, [topic])
    task = encode_envelope(Envelope(handler="mail", arguments=b""))
    settled = encode_settlement(Settlement(verb=Verb.DISCARD, place="0:0", who="me", at_ms=1))
    records = [(encode_key(DONE), encode_dead("it failed", task)), (encode_key(DONE), settled)]
    records += [(encode_key(key), encode_dead("it failed", task)) for key in (SUCCEEDED, OPEN, BEHIND)]
    producer = TaskProducer(kafka, acks="all", name="test")
    answers: queue.SimpleQueue[list[tuple[int, str | None]]] = queue.SimpleQueue()
    for record in records:  # one after another, so that they keep their order
        producer.send(topic, [record], answers.put, fixed_partition=0)
        assert answers.get(timeout=WITHIN_S) == [(0, None)]
    producer.stop()
    # When
    sweeper = SettledRecords(
        kafka,
        topic,
        outcome_of=lambda key: "done" if key == SUCCEEDED else "dead",
        is_settled=lambda key, _: key in (DONE, BEHIND),
        kept_s=0.0,
    )
    begins, deadline = TopicEnds(kafka, [topic]), time.monotonic() + WITHIN_S
    while begins.begins()[topic, 0] == 0:
        sweeper.sweep()
        assert time.monotonic() < deadline, "nothing was deleted"
        time.sleep(0.1)
    # Then
    assert begins.begins()[topic, 0] == 3
