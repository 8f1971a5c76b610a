"""What Kafka alone takes: from a produce call to the same record in a consumer's hands, with a node's own settings and no node.

Tasks make the same way, so this is the floor under `bench.latency`: what the broker and the machine take of it.
"""

from __future__ import annotations

import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from bench.backlog import fresh_prefix
from bench.open_loop import open_loop
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import PROMPT_LINGER_MS, TaskProducer, whole_topics_consumer

WITHIN_S = 30.0
MOMENT = struct.Struct(">Q")  # nanoseconds of time.monotonic


def round_trips_s(kafka: str, *, per_s: float, seconds: float, threads: int) -> list[float]:
    """Sorted."""
    topic = f"{fresh_prefix()}.bare"
    ensure_topics(kafka, [topic], timeout_s=WITHIN_S)
    producer = TaskProducer(kafka, acks="1", name="bare", linger_ms=PROMPT_LINGER_MS)
    sent: list[None] = []

    def submit(_due: float = 0.0) -> None:
        sent.append(None)
        (why,) = producer.produce_many([(topic, bytes(8), MOMENT.pack(time.monotonic_ns()))], timeout_s=WITHIN_S)
        if why is not None:
            raise RuntimeError(f"Kafka did not take a record: {why}")

    try:
        with _reading(kafka, topic) as trips_s:
            _until(submit, trips_s, 1)  # now the consumer has its partitions
            _until(lambda: time.sleep(0.01), trips_s, len(sent))
            first = len(sent)
            open_loop(submit, per_s=per_s, seconds=seconds, threads=threads)
            _until(lambda: time.sleep(0.01), trips_s, len(sent))
            return sorted(trips_s[first:])
    finally:
        producer.stop()


@contextmanager
def _reading(kafka: str, topic: str) -> Iterator[list[float]]:
    """How long each record was under way, as they come."""
    consumer = whole_topics_consumer(kafka, [topic], timeout_s=WITHIN_S)
    trips_s: list[float] = []
    stopping = threading.Event()

    def read() -> None:
        while not stopping.is_set():
            message = consumer.poll(0.05)
            if message is not None and message.error() is None:
                trips_s.append((time.monotonic_ns() - MOMENT.unpack(message.value() or b"")[0]) / 1e9)

    reader = threading.Thread(target=read, name="bare reader")
    reader.start()
    try:
        yield trips_s
    finally:
        stopping.set()
        reader.join()
        consumer.close()


def _until(step: Callable[[], object], trips_s: list[float], count: int) -> None:
    deadline = time.monotonic() + WITHIN_S
    while len(trips_s) < count:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{len(trips_s)} of {count} records came back within {WITHIN_S:g} s")
        step()
