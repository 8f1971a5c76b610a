"""Provides the Kafka broker of a benchmark, and writes tasks directly to it, which is faster than submitting them.

The task log is the Kafka topic from which nodes read tasks. A record's key is the task's integer ID. All topics of one
cluster share a name prefix.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import time
import uuid
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from bench.harness.node_group import disk_directory
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.partitioner import TASK_KEY_GROUP_SIZE, partition_of
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.kafka_jars import BrokerError
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import all_topics, tasks_topic
from quorate.executor import encode_arguments

HANDLER = "noop"
FILL_RECORDS = 10_000  # records per call of the client library
FILL_WITHIN_S = 60.0


@contextlib.contextmanager
def bench_broker(where: Path | None) -> Iterator[str]:
    """Yield the address in $QUORATE_KAFKA, or that of a temporary broker whose files are on a disk.

    `where` is the directory in which to create those files, or None for /var/tmp.
    """
    address = os.environ.get("QUORATE_KAFKA")
    if address:
        yield address
        return
    directory = disk_directory(where)
    broker = DevBroker(directory / "broker")
    try:
        yield broker.start()
    finally:
        broker.stop()
        shutil.rmtree(directory, ignore_errors=True)


@contextlib.contextmanager
def disk_and_broker(where: Path | None) -> Iterator[tuple[Path, str, str]]:
    """Yield a temporary directory, a broker's address, and a reason to skip the benchmark.

    The reason is empty if there is a broker. Otherwise the address is empty.
    """
    directory = disk_directory(where)
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        try:
            kafka, skip_reason = stack.enter_context(bench_broker(where)), ""
        except BrokerError as error:
            kafka, skip_reason = "", f"no broker: {error}"
        yield directory, kafka, skip_reason


def fresh_prefix() -> str:
    """Return a new prefix for topics and consumer groups."""
    return f"bench{uuid.uuid4().hex[:10]}"


def make_topics(kafka: str, prefix: str) -> None:
    ensure_topics(kafka, all_topics(prefix), timeout_s=20.0)


def task_record(queue: QueueId, *arguments: object) -> bytes:
    """Return the Kafka record value of a task that is submitted now. `queue` names its handler."""
    encoded, now_ms = encode_arguments(arguments, {}), time.time_ns() // 1_000_000
    return header_of(queue) + encode_envelope(Envelope(handler=queue.handler, arguments=encoded, submitted_ms=now_ms))


def fill(kafka: str, prefix: str, keys: Sequence[int], record: bytes, *, is_atomic: bool = False) -> None:
    """Write `record` to the task log once per key, in the partition that a node would choose, and wait for Kafka.

    With `is_atomic`, the records are written in one transaction, so that no consumer sees any before the last is
    stored.
    """
    failed: list[str] = []
    producer = Producer(
        {
            "bootstrap.servers": kafka,
            "linger.ms": 5,
            "queue.buffering.max.messages": len(keys) + FILL_RECORDS,
            "delivery.report.only.error": True,
            "on_delivery": lambda error, _: failed.append(str(error)),
            "log_level": 3,
            **({"transactional.id": f"{prefix}.fill"} if is_atomic else {"acks": "1"}),
        }
    )
    topic = tasks_topic(prefix)
    partitions = len(producer.list_topics(topic, timeout=FILL_WITHIN_S).topics[topic].partitions)
    if is_atomic:
        producer.init_transactions(FILL_WITHIN_S)
        producer.begin_transaction()
    queued = 0
    for start in range(0, len(keys), FILL_RECORDS):
        by_partition: defaultdict[int, list[dict[str, Any]]] = defaultdict(list)
        for key in map(encode_key, keys[start : start + FILL_RECORDS]):
            # Groups of `TASK_KEY_GROUP_SIZE` consecutive keys share a partition.
            by_partition[partition_of(key, TASK_KEY_GROUP_SIZE, partitions)].append({"key": key, "value": record})
        for partition, records in by_partition.items():
            queued += producer.produce_batch(topic, records, partition=partition)
        producer.poll(0)
    # Records that are still undelivered, plus those that the producer did not accept.
    left = producer.flush(FILL_WITHIN_S) + len(keys) - queued
    if left or failed:
        raise RuntimeError(f"{left + len(failed)} of {len(keys)} tasks were not stored: {failed[:1]}")
    if is_atomic:
        producer.commit_transaction(FILL_WITHIN_S)
