"""Measures Kafka's own latency from producer to consumer, with a node's settings but without a node.

Tasks take the same path, so this is the lower bound for `bench.latency`.
"""

from __future__ import annotations

import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from bench.harness.backlog import fresh_prefix
from bench.harness.open_loop import open_loop
from quorate.cluster.kafka.consuming.whole_topics import whole_topics_consumer
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import PROMPT_LINGER_MS, TaskProducer

TIMEOUT_S = 30.0
TIMESTAMP = struct.Struct(">Q")  # nanoseconds of time.monotonic


def round_trips_s(kafka: str, *, per_s: float, seconds: float, threads: int) -> list[float]:
    """Produce records at a steady rate and return their sorted latencies."""
    topic = f"{fresh_prefix()}.bare"
    ensure_topics(kafka, [topic], timeout_s=TIMEOUT_S)
    producer = TaskProducer(kafka, acks="1", name="bare", linger_ms=PROMPT_LINGER_MS)
    sent: list[None] = []  # one element per record: a counter that threads can increase without a lock

    def submit(_due: float = 0.0) -> None:
        """Produce one record. `open_loop` passes the time at which the call was due, which is not needed here."""
        sent.append(None)
        (error,) = producer.produce_many([(topic, bytes(8), TIMESTAMP.pack(time.monotonic_ns()))], timeout_s=TIMEOUT_S)
        if error is not None:
            raise RuntimeError(f"Kafka did not take a record: {error}")

    try:
        with _reading(kafka, topic) as trips_s:
            # Warm up: produce until the consumer receives a first record, then wait for the remaining ones.
            _repeat_until_received(submit, trips_s, 1)
            _repeat_until_received(lambda: time.sleep(0.01), trips_s, len(sent))
            warm_up_records = len(sent)
            open_loop(submit, per_s=per_s, seconds=seconds, threads=threads)
            _repeat_until_received(lambda: time.sleep(0.01), trips_s, len(sent))
            return sorted(trips_s[warm_up_records:])
    finally:
        producer.stop()


@contextmanager
def _reading(kafka: str, topic: str) -> Iterator[list[float]]:
    """Consume `topic` in a thread, and yield a list to which each record's latency is appended."""
    consumer = whole_topics_consumer(kafka, [topic], timeout_s=TIMEOUT_S)
    trips_s: list[float] = []
    stopping = threading.Event()

    def read() -> None:
        while not stopping.is_set():
            message = consumer.poll(0.05)
            if message is not None and message.error() is None:
                trips_s.append((time.monotonic_ns() - TIMESTAMP.unpack(message.value() or b"")[0]) / 1e9)

    reader = threading.Thread(target=read, name="bare reader")
    reader.start()
    try:
        yield trips_s
    finally:
        stopping.set()
        reader.join()
        consumer.close()


def _repeat_until_received(step: Callable[[], object], trips_s: list[float], count: int) -> None:
    """Call `step` repeatedly until the consumer has appended `count` latencies to `trips_s`."""
    deadline = time.monotonic() + TIMEOUT_S
    while len(trips_s) < count:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{len(trips_s)} of {count} records came back within {TIMEOUT_S:g} s")
        step()
