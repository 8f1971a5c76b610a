"""Deploys Celery or Quorate for the comparisons: the brokers, and three simulated machines that run the workers."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any

import psutil
import redis

from bench.harness.running_cluster import executed, remove_handlers, running_cluster
from bench.peers.environments import Redis
from bench.peers.python_peers import ROOT, running_worker
from bench.peers.rabbitmq import running_rabbitmq
from quorate.cluster.chaos.brokers import Brokers
from quorate.cluster.clocks import polling
from quorate.cluster.kafka.topics.topic_survey import survey
from quorate.cluster.local.node_command import HOST, QUORATE

MACHINES = REPLICAS = 3
HANDLERS, APP = "bench.handlers.comparison_handlers", "bench.peers.celery_comparison"
CLIENT = "bench.workloads.comparison_client"
READY_WITHIN_S, LOAD_WITHIN_S, POLL_S = 180.0, 300.0, 0.1


class Broker(Enum):
    REDIS = "one Redis without persistence"
    RABBITMQ = "three RabbitMQ nodes with quorum queues and publisher confirms"
    QUORATE = "three voters with `--acks all`, and three Kafka brokers"


class Worker(Enum):
    CELERY = "`celery worker`"
    QUORATE = "`quorate worker --handlers`"
    CELERY_APP = "`quorate worker --celery-app`"


@dataclass(frozen=True, slots=True)
class System:
    """One row of a comparison.

    Attributes:
        celery: Celery's settings.
        redis_options: Celery's transport options, which apply only if Redis is the broker.
        has_results: Whether Celery stores results, for which it gets a Redis.
        short_slots: The slots of each machine that long tasks may not use. They belong to a second Celery worker,
            with a queue of its own.
        has_cap: Whether `quorate worker` gets `--slots`. Otherwise it chooses the number of concurrent tasks itself.
    """

    broker: Broker
    worker: Worker
    celery: Mapping[str, object] = field(default_factory=dict)
    redis_options: Mapping[str, object] = field(default_factory=dict)
    has_results: bool = False
    short_slots: int = 0
    has_cap: bool = True


@dataclass(frozen=True, slots=True)
class Queues:
    """The broker of one row.

    Attributes:
        addresses: The address of the broker for each machine, so that each node of a cluster serves one.
        is_drained: Given the number of submitted tasks, returns whether no task is left to deliver or acknowledge.
        ready_workers: Counts the workers that Quorate's nodes consider ready.
        voters: The process IDs of those nodes.
    """

    addresses: Sequence[str]
    is_drained: Callable[[int], bool]
    ready_workers: Callable[[], int] = lambda: 0
    voters: Sequence[int] = ()


class Machine:
    """The worker programs of one simulated machine, each as a command and an environment."""

    def __init__(self, programs: Sequence[tuple[Sequence[str], dict[str, str]]], log: Path) -> None:
        self._programs = programs
        self._log = log
        self._running = ExitStack()
        self.pids: list[int] = []

    def start(self) -> None:
        """Start the workers, without waiting until they are ready."""
        self.pids = [self._running.enter_context(running_worker(*program, self._log)) for program in self._programs]

    def kill(self) -> None:
        """Kill the workers and all their processes with SIGKILL."""
        self._running.close()


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """A running system. `pids` has its top-level processes by role, as they were before any machine was killed."""

    directory: Path
    machines: Sequence[Machine]
    pids: Mapping[str, Sequence[int]]
    is_drained: Callable[[int], bool]
    client_environ: Mapping[str, str]

    @contextmanager
    def loading(self, load: Callable[..., object], *arguments: object) -> Iterator[Callable[[], Any]]:
        """Start one of the client's loads in a process of its own, and yield a function that waits for its result."""
        command = [sys.executable, "-m", CLIENT, load.__name__, json.dumps(arguments, default=str)]
        with subprocess.Popen(command, cwd=ROOT, env=self.client_environ, stdout=subprocess.PIPE) as client:

            def result() -> Any:
                output, _ = client.communicate(timeout=LOAD_WITHIN_S)
                if client.returncode:
                    raise RuntimeError(f"the load {load.__name__} exited with status {client.returncode}")
                return json.loads(output)

            try:
                yield result
            finally:
                client.kill()

    def run(self, load: Callable[..., object], *arguments: object) -> Any:
        with self.loading(load, *arguments) as result:
            return result()


NewQueues = Callable[[ExitStack, Path], Queues]  # starts a row's own servers in its stack and directory


@contextmanager
def running_broker(broker: Broker, directory: Path, jvm_options: Sequence[str] | None) -> Iterator[NewQueues]:
    """Run the servers that all rows with this broker share, because they start slowly. Raises `PeerMissing`."""
    if broker is Broker.REDIS:
        yield on_redis
    elif broker is Broker.RABBITMQ:
        with running_rabbitmq(directory) as rabbitmq:
            yield lambda _, row: Queues(rabbitmq.urls, lambda _: rabbitmq.messages(_queue_prefix(row)) == 0)
    else:
        kafka = Brokers(directory, REPLICAS, (), HOST, jvm_options=jvm_options)
        try:
            kafka.start()
            yield lambda stack, row: on_voters(stack, row, kafka.bootstrap)
        finally:
            kafka.stop()


def _queue_prefix(directory: Path) -> str:
    return f"{directory.name}-"


def on_redis(stack: ExitStack, directory: Path) -> Queues:
    """Start a Redis for one row. Raises `PeerMissing`."""
    url = stack.enter_context(Redis(directory))
    server = stack.enter_context(redis.Redis.from_url(url))
    # Redis deletes a queue, and Kombu's hash of unacknowledged messages, when it becomes empty.
    keys = ["unacked", *(_queue_prefix(directory) + name for name in ("main", "short"))]
    return Queues([url] * MACHINES, lambda _: not server.exists(*keys))


def on_voters(stack: ExitStack, directory: Path, kafka: str) -> Queues:
    """Start three voters for one row. Raises `RuntimeError` if their topics lack replicas."""
    nodes = directory / "nodes"
    up = stack.enter_context(running_cluster(nodes, (), kafka, prepare=lambda _: remove_handlers(nodes)))
    if short := [each.topic for each in survey(kafka, up.prefix, nodes=len(up.nodes)) if each.copies < REPLICAS]:
        raise RuntimeError(f"the topics {', '.join(short)} have fewer than {REPLICAS} replicas")
    return Queues(
        [node["api"] for node in up.nodes],
        lambda tasks: executed(up.client) >= tasks,
        lambda: sum(worker.ready for worker in up.client.workers()),
        [int(node["pid"]) for node in up.nodes],
    )


def variables_of(system: System, address: str, results: str, prefix: str) -> dict[str, str]:
    """Return the variables that connect a client or worker to the broker at `address`. `prefix` names the queues."""
    if system.worker is Worker.QUORATE:
        return {"QUORATE_API": address}
    settings = {"broker_url": address, "task_default_queue": f"{prefix}main", **system.celery}
    settings |= {"result_backend": results} if results else {}
    queues, arguments, variables = [f"{prefix}main"], {}, {}
    if system.short_slots:
        queues.append(f"{prefix}short")
        settings["task_routes"] = {"occupy": {"queue": f"{prefix}short"}}
    if system.broker is Broker.REDIS:
        settings["broker_transport_options"] = system.redis_options
    elif system.broker is Broker.RABBITMQ:
        settings["broker_transport_options"] = {"confirm_publish": True}
        arguments = {"x-queue-type": "quorum"}
    else:
        settings["broker_url"] = f"quorate://{address}"
        variables = {"QUORATE_API": address}
    return variables | {
        "BENCH_CELERY": json.dumps(settings),
        "BENCH_QUEUES": json.dumps(dict.fromkeys(queues, arguments)),
    }


def commands_of(system: System, slots: int, machine: int, prefix: str) -> list[list[str]]:
    """Return the commands of one machine's workers, which together have `slots` slots."""
    if system.worker is not Worker.CELERY:
        code = ["--handlers", HANDLERS] if system.worker is Worker.QUORATE else ["--celery-app", APP]
        return [[*QUORATE, "worker", *code, *(["--slots", str(slots)] if system.has_cap else [])]]
    celery = [sys.executable, "-m", "celery", "-A", APP, "worker", "--without-gossip", "--without-mingle"]
    return [
        [*celery, "-Q", prefix + queue, "-c", str(count), "-n", f"{queue}{machine}@localhost"]
        for queue, count in (("main", slots - system.short_slots), ("short", system.short_slots))
        if count
    ]


@contextmanager
def deployed(system: System, new_queues: NewQueues, directory: Path, slots: int) -> Iterator[Deployment]:
    """Run a system with `slots` slots on each machine, in the new `directory`. Raises `PeerMissing`."""
    directory.mkdir(parents=True)
    prefix, log = _queue_prefix(directory), directory / "workers.log"
    shared = {name: value for name, value in os.environ.items() if not name.startswith(("CELERY_", "QUORATE_API"))}
    shared |= {"PYTHONPATH": str(ROOT), "BENCH_COUNTS": str(directory)}
    with ExitStack() as stack:
        queues, results = new_queues(stack, directory), ""
        if system.has_results:
            results = queues.addresses[0] if system.broker is Broker.REDIS else stack.enter_context(Redis(directory))
        machines, ready_files = [], []
        for number, address in enumerate(queues.addresses):
            programs, environ = [], shared | variables_of(system, address, results, prefix)
            for command in commands_of(system, slots, number, prefix):
                ready_files.append(directory / f"ready{len(ready_files)}")
                programs.append((command, environ | {"BENCH_READY": str(ready_files[-1])}))
            machines.append(Machine(programs, log))
            stack.callback(machines[-1].kill)
            machines[-1].start()
        count_ready = (
            queues.ready_workers if system.broker is Broker.QUORATE else lambda: sum(map(Path.exists, ready_files))
        )
        if not any(count_ready() == len(ready_files) for _ in polling(READY_WITHIN_S, POLL_S)):
            output = log.read_text(errors="replace").strip()[-2000:]
            raise RuntimeError(f"the workers were not ready within {READY_WITHIN_S:g} s: {output}")
        workers = [pid for machine in machines for pid in machine.pids]
        brokers = [child.pid for child in psutil.Process().children() if child.pid not in (*workers, *queues.voters)]
        clients_address = ",".join(queues.addresses) if system.broker is Broker.QUORATE else queues.addresses[0]
        yield Deployment(
            directory=directory,
            machines=machines,
            pids={"brokers": brokers, "workers": workers} | ({"voters": queues.voters} if queues.voters else {}),
            is_drained=queues.is_drained,
            client_environ=shared | variables_of(system, clients_address, results, prefix),
        )
