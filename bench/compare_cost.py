"""Compare the CPU cost, latency and throughput of Celery and Quorate, deployed as in production.

Usage: `python -m bench.compare_cost [--json] [--quick] [--only ROW ...] [--rounds N]`

The cost is the CPU time of everything but the client, for the tasks of `bench.steady` at 50 per second.
"""

from __future__ import annotations

import argparse
import time

import psutil

from bench.harness.comparison import Comparison, Figures
from bench.harness.deployments import MACHINES, Broker, Deployment, System, Worker
from bench.ordinary import SLOTS
from bench.steady import at_rate
from bench.workloads import comparison_client as client

RATE = 50
WARM_UP_RATE, WARM_UP_S = 200, 10.0
COMPILING_S = 300.0  # a new Kafka broker needs this long under load until its JIT compiler has caught up
JVM_OPTIONS = (  # those of Kafka's start scripts
    *("-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"),
    *("-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15"),
)
ROUND_TRIPS, SINGLE_SUBMITS, BULK_TASKS = 200, 1_000, 20_000
CLIENTS, SUBMITS_PER_CLIENT = 16, 400
QUICK_SHARE = 0.15
ACKS_LATE = {"task_acks_late": True}  # at-least-once, as Quorate's handlers are by default
SYSTEMS = {
    "redis": System(Broker.REDIS, Worker.CELERY, ACKS_LATE, has_results=True),
    "rabbitmq": System(Broker.RABBITMQ, Worker.CELERY, ACKS_LATE, has_results=True),
    "quorate": System(Broker.QUORATE, Worker.QUORATE),
    "quorate_celery_worker": System(Broker.QUORATE, Worker.CELERY, ACKS_LATE, has_results=True),
    "quorate_celery_app": System(Broker.QUORATE, Worker.CELERY_APP, ACKS_LATE, has_results=True),
}
UNITS = {
    **dict.fromkeys(("cpu_ms", "brokers_cpu_ms", "workers_cpu_ms", "voters_cpu_ms"), "ms"),
    **dict.fromkeys(("start_p50_ms", "start_p99_ms", "result_p50_ms"), "ms"),
    **dict.fromkeys(("rate", "one_by_one_per_s", "many_clients_per_s", "submit_many_per_s"), "1/s"),
    "cores": "cores",
}
TARGETS = {
    "quorate_cpu_ms_ratio": 1.2,
    "quorate_celery_worker_cpu_ms_ratio": 1.5,
    "quorate_celery_app_cpu_ms_ratio": 1.5,
}


def measure(row: str, system: Deployment, options: argparse.Namespace) -> Figures:
    share, files = QUICK_SHARE if options.quick else 1.0, system.directory

    def load(rate: float, seconds: float) -> None:
        system.run(client.steadily, rate, seconds, files / "first")

    load(WARM_UP_RATE, share * WARM_UP_S)
    if SYSTEMS[row].broker is Broker.QUORATE and not options.quick:
        started_s = min(psutil.Process(pid).create_time() for pid in system.pids["brokers"])
        while time.time() < started_s + COMPILING_S:
            load(WARM_UP_RATE, WARM_UP_S)
    found = at_rate(RATE, load, files, system.pids, share)
    found["result_p50_ms"] = system.run(client.round_trip_ms, round(share * ROUND_TRIPS), files / "trips")
    found["one_by_one_per_s"] = system.run(client.one_by_one_per_s, round(share * SINGLE_SUBMITS), files / "singles")
    each = round(share * SUBMITS_PER_CLIENT)
    found["many_clients_per_s"] = system.run(client.many_clients_per_s, CLIENTS, each, files / "clients")
    if SYSTEMS[row].worker is Worker.QUORATE:
        found["submit_many_per_s"] = system.run(client.submit_many_per_s, round(share * BULK_TASKS), files / "bulk")
    system.is_drained(0)  # fails if RabbitMQ has not replicated the queue
    return found


COMPARISON = Comparison(
    name="compare_cost",
    systems=SYSTEMS,
    slots=SLOTS // MACHINES,
    measure=measure,
    units=UNITS,
    targets=TARGETS,
    ratios=("cpu_ms",),
    baseline="rabbitmq",
    jvm_options=JVM_OPTIONS,
)

if __name__ == "__main__":
    COMPARISON.run(COMPARISON.parser(__doc__).parse_args())
