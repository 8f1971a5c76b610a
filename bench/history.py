"""Measure the size, CPU cost and search speed of the task history.

Usage: `python -m bench.history [--json] [--quick]`

The history is a Kafka topic that lists finished runs. Each record is a *block* of runs from one node.

The size per run is measured at several task rates, from a block with one second of runs plus 70 bytes of Kafka
overhead. The node's search code runs against a real broker. It looks for a task key (its ID) and for an error text,
neither of which occurs. The search for the error text has to open every block. `bench.search` times whole searches.
"""

from __future__ import annotations

import random
import time
import uuid

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.live_task import Record, Terms
from quorate.cluster.values.formats.history_block import EndedRun, RunState, encode_block
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.cluster.values.log.topics import history_topic
from quorate.cluster.values.views import TaskFilter
from quorate.executor import Guarantee, Task, encode_arguments

KAFKA_BYTES = 70  # overhead of a batch with one record
START_MS = 1_800_000_000_000
ERROR = "ConnectionError: HTTPSConnectionPool(host='mail.example', port=443): no answer for order {}, after 30 seconds"
# For each figure: the number of runs in a block, and whether they fail.
SIZES = {"1_per_s": (1, False), "10_per_s": (10, False), "100_per_s": (100, False), "2000_per_s": (2000, False)}
RECORDED_RUNS = 100_000
BLOCK_RUNS = 1000


def runs(count: int, *, are_failing: bool) -> list[EndedRun]:
    """Generate `count` runs of three handlers that end within about a second."""
    rng, found, at_ms = random.Random(count), list[EndedRun](), float(START_MS)
    for number in range(count):
        # Random gaps that average 1000 / count ms.
        at_ms += 2000 * rng.random() / count
        error = ERROR.format(rng.randrange(10**6)) if are_failing else ""
        found.append(
            EndedRun(
                key=5_000_000 + number + rng.randrange(20),  # keys finish roughly in order
                handler=rng.choice(("send_mail", "resize", "bill")),
                kind="",
                state=RunState.FAILED if are_failing else RunState.DONE,
                attempt=1,
                submitted_ms=int(at_ms) - rng.randrange(3, 50),
                ended_ms=int(at_ms),
                run_ms=rng.randrange(200),
                error=error,
                again_ms=int(at_ms) + rng.randrange(10**5) if are_failing else 0,
                arguments_text=f"{rng.randrange(10**6)}, to='user{rng.randrange(10**5)}@example.com'",
            )
        )
    return found


def bytes_per_run(count: int, *, are_failing: bool) -> float:
    return (len(encode_block("node1", runs(count, are_failing=are_failing))) + KAFKA_BYTES) / count


def recording_us_per_run() -> float:
    """Return the CPU time to record one run and encode it in its block."""
    origin, terms = RecordOrigin(QueueId("noop"), "", 0, 0), Terms(guarantee=Guarantee.AT_LEAST_ONCE)
    tasks = (Task(key, key, 1, "noop", encode_arguments([key], {})) for key in range(1, 1 + BLOCK_RUNS))
    run_buffer, records = HistoryBuffer(), [Record(task, 0, origin, 0, terms, submitted_ms=START_MS) for task in tasks]
    before = time.process_time()
    for _ in range(RECORDED_RUNS // BLOCK_RUNS):
        run_buffer.record_batch(records, [1] * BLOCK_RUNS, RunState.DONE, {})
        recorded, _skipped = run_buffer.take()
        encode_block("node1", recorded)
    return (time.process_time() - before) * 1e6 / RECORDED_RUNS


def searched_runs_per_s(kafka: str, blocks: int) -> tuple[float, float]:
    """Return the search speeds for a key and for an error text."""
    prefix = f"bench{uuid.uuid4().hex[:8]}"
    ensure_topics(kafka, [history_topic(prefix)])
    producer = TaskProducer(kafka, acks="1", name="bench")
    block = encode_block("node1", runs(BLOCK_RUNS, are_failing=False))
    producer.produce_many([(history_topic(prefix), b"", block)] * blocks, timeout_s=60)
    history = TaskHistory(kafka, prefix, producer, HistoryBuffer(), node="node1", is_kept=True)
    rates = []
    for task_filter in (TaskFilter(keys=(1,)), TaskFilter(error="no such text")):
        started = time.perf_counter()
        page = history.page(task_filter, cursor="", limit=1, timeout_s=30)
        # `page.looked` is the number of blocks that were scanned.
        rates.append(page.looked * BLOCK_RUNS / (time.perf_counter() - started))
    producer.stop()
    by_key, by_error = rates
    return by_key, by_error


def main() -> None:
    options = bench_options(__doc__).parse_args()
    rounds = 1 if options.quick else 3
    with bench_broker(options.directory) as kafka:
        searched = [searched_runs_per_s(kafka, 5_000) for _ in range(rounds)]
    figures = {
        f"bytes_per_run_{name}": figure([bytes_per_run(count, are_failing=failing)], "B")
        for name, (count, failing) in {**SIZES, "10_failing_per_s": (10, True)}.items()
    }
    figures |= {
        "keeping_us_per_run": figure([recording_us_per_run() for _ in range(rounds)], "us"),
        "searched_runs_per_s_by_key": figure([by_key for by_key, _ in searched], "1/s"),
        "searched_runs_per_s_by_error": figure([by_error for _, by_error in searched], "1/s"),
    }
    print_report("history", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
