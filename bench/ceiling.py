"""Measure the highest no-op throughput that any Python node could reach on this broker.

Usage: `python -m bench.ceiling [--json] [--quick]`

A minimal single-threaded loop fetches records in batches of 500, deduplicates their keys in a Roaring bitmap, and
passes them undecoded to worker processes in batches of 128 over a socket pair. A worker decodes, runs and times each
task, and returns the finished keys in batches. The loop adds them to the bitmap and commits offsets. There is no
scheduling, no timeout and no Raft. A key is the integer ID of a task, and the Kafka key of its record. A real node's
throughput is reported as a fraction of this ceiling.

The loop prefetches as a node's consumers do. The Kafka client's default settings would halve the throughput, because
they pause fetching for a second after 100,000 prefetched records.
"""

from __future__ import annotations

import contextlib
import os
import selectors
import socket
import struct
import time
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any

import msgpack
from confluent_kafka import Consumer
from pyroaring import BitMap64

from bench.harness.backlog import HANDLER, bench_broker, fill, fresh_prefix, make_topics, task_record
from bench.harness.measurement import bench_options, figure, print_report
from quorate.cluster.kafka.consuming.consumers import PROPERTIES
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import tasks_topic
from quorate.executor import decode_arguments

FETCH_RECORDS = 500
BATCH_TASKS = 128
BATCHES_IN_FLIGHT_MAX = 2  # per worker: one running, and one waiting in its socket
COMMIT_EVERY_S = 0.2
GIVE_UP_S = 60.0
PREFETCH_SETTINGS = {
    "queued.max.messages.kbytes": 16_384,
    "fetch.queue.backoff.ms": PROPERTIES["fetch.queue.backoff.ms"],
}
QUEUE = QueueId(HANDLER)
# Where a record's msgpack fields start: after its header, two magic bytes and a version byte.
FIELDS_AT = len(header_of(QUEUE)) + 3
LENGTH = struct.Struct(">I")  # the length prefix of a message to or from a worker
RUNS, RUNS_QUICK = 5, 3
TASKS, TASKS_QUICK = 600_000, 300_000  # with fewer, the run would be served from prefetched records
WORKERS = 2


def ceiling_tasks_per_s(kafka: str, count: int) -> float:
    """Store `count` records, and return the throughput from the first fetched batch to the last outcome."""
    prefix = fresh_prefix()
    make_topics(kafka, prefix)
    fill(kafka, prefix, range(1, count + 1), task_record(QUEUE))
    with _workers(WORKERS) as sockets:
        return _drain(kafka, tasks_topic(prefix), count, sockets)


def _drain(kafka: str, topic: str, count: int, sockets: Sequence[socket.socket]) -> float:
    """Run `count` tasks from `topic` on the workers behind `sockets`, and return the tasks per second."""
    consumer = Consumer(
        {
            "bootstrap.servers": kafka,
            "group.id": f"{topic}.ceiling",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "enable.auto.offset.store": False,
            **PREFETCH_SETTINGS,
        }
    )
    executed = BitMap64()
    waiting: deque[tuple[bytes, bytes]] = deque()
    batches_in_flight = dict.fromkeys(sockets, 0)
    buffers = {connection: bytearray() for connection in sockets}
    in_flight: set[int] = set()
    started = commit_at = last_progress = 0.0  # `started` stays 0 until the first records arrive
    with selectors.DefaultSelector() as selector:
        for connection in sockets:
            selector.register(connection, selectors.EVENT_READ, connection)
        consumer.subscribe([topic])
        try:
            while len(executed) < count:
                # Fetch more records, skipping duplicates.
                if len(waiting) < FETCH_RECORDS:
                    # Block for records only when there is nothing else to do.
                    messages = consumer.consume(FETCH_RECORDS, 0.0 if waiting or in_flight else 0.005)
                    for message in messages:
                        key, value = message.key() or b"", message.value() or b""
                        number = int.from_bytes(key, "big")
                        if number not in executed and number not in in_flight:
                            in_flight.add(number)
                            waiting.append((key, value))
                            consumer.store_offsets(message=message)
                    if messages:
                        last_progress = time.perf_counter()
                        started = started or last_progress
                # Keep every worker supplied with batches.
                for connection in sockets:
                    while waiting and batches_in_flight[connection] < BATCHES_IN_FLIGHT_MAX:
                        batch = [waiting.popleft() for _ in range(min(BATCH_TASKS, len(waiting)))]
                        _send(connection, batch)
                        batches_in_flight[connection] += 1
                # Collect the keys of finished batches.
                for ready, _ in selector.select(0.0 if len(waiting) < FETCH_RECORDS else 0.005):
                    connection = ready.data
                    buffers[connection] += connection.recv(1 << 20)
                    for numbers in _frames(buffers[connection]):
                        batches_in_flight[connection] -= 1
                        executed.update(numbers)
                        in_flight.difference_update(numbers)
                        last_progress = time.perf_counter()
                now = time.perf_counter()
                if started and now - last_progress > GIVE_UP_S:
                    raise RuntimeError(f"nothing came for {GIVE_UP_S:g} s; {len(executed)} of {count} had run")
                if started and now > commit_at:
                    commit_at = now + COMMIT_EVERY_S
                    consumer.commit(asynchronous=True)
            return count / (time.perf_counter() - started)
        finally:
            consumer.close()


def _send(connection: socket.socket, batch: list[tuple[bytes, bytes]]) -> None:
    data = bytes(msgpack.packb(batch))
    connection.sendall(LENGTH.pack(len(data)) + data)


def _frames(data: bytearray) -> Iterator[Any]:
    """Remove the complete messages from the start of `data` and yield them."""
    while len(data) >= LENGTH.size:
        (size,) = LENGTH.unpack_from(data)
        if len(data) < LENGTH.size + size:
            return
        yield msgpack.unpackb(bytes(data[LENGTH.size : LENGTH.size + size]))
        del data[: LENGTH.size + size]


@contextlib.contextmanager
def _workers(count: int) -> Iterator[list[socket.socket]]:
    """Fork workers, which exit when their socket closes. Call it before starting any thread."""
    pids: list[int] = []
    sockets: list[socket.socket] = []
    for _ in range(count):
        parent_end, child_end = socket.socketpair()
        pid = os.fork()
        if pid == 0:
            for connection in (*sockets, parent_end):
                connection.close()
            try:
                _work(child_end)
            finally:
                os._exit(0)
        child_end.close()
        pids.append(pid)
        sockets.append(parent_end)
    try:
        yield sockets
    finally:
        for connection in sockets:
            connection.close()
        for pid in pids:
            os.waitpid(pid, 0)


def _work(connection: socket.socket) -> None:
    """Run each batch that arrives on `connection`, and reply with its keys."""
    handlers = {HANDLER: lambda: None}
    data = bytearray()
    while received := connection.recv(1 << 20):
        data += received
        for batch in _frames(data):
            ended = []
            for key, value in batch:
                started = time.perf_counter()
                handler, _, arguments, _, _ = msgpack.unpackb(value[FIELDS_AT:])
                args, kwargs = decode_arguments(arguments)
                handlers[handler](*args, **kwargs)
                ended.append(int.from_bytes(key, "big"))
                time.perf_counter() - started  # discarded; a real worker also pays for timing each task
            reply = bytes(msgpack.packb(ended))
            connection.sendall(LENGTH.pack(len(reply)) + reply)


def main() -> None:
    options = bench_options(__doc__).parse_args()
    runs, count = (RUNS_QUICK, TASKS_QUICK) if options.quick else (RUNS, TASKS)
    with bench_broker(options.directory) as kafka:
        rates = [ceiling_tasks_per_s(kafka, count) for _ in range(runs)]
    print_report("ceiling", runs, {"ceiling_tuned_tasks_per_s": figure(rates, "1/s")}, as_json=options.json)


if __name__ == "__main__":
    main()
