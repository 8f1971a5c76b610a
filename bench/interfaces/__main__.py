"""Time submitting, waiting, searching, explaining and retrying through every interface that offers them.

Usage: `python -m bench.interfaces [--json] [--quick] [--only INTERFACE ...] [--scale FACTOR]`

Three voters, a worker and a Celery worker are measured twice: when they are new, and after they have stored the results,
idempotency keys, dead tasks and delayed tasks of `bench.busy_day`. The searches and explanations are for the oldest task.
"""

from __future__ import annotations

import base64
import os
import random
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

from bench import busy_day
from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import RunningCluster, remove_handlers, running_cluster
from bench.interfaces.callers import INTERFACES, WITHIN_S, Call
from bench.peers.environments import PeerMissing, Redis
from bench.peers.python_peers import running_worker
from quorate import Client
from quorate.cluster.clocks import polling
from quorate.cluster.local.node_command import QUORATE

SIZES = {"100B": 100, "50kB": 50_000, "500kB": 500_000}
COUNTS = (1_000, 10_000)  # of the tasks in one call, each with the smallest size
HANDLERS = ("bench.interfaces.handlers", "bench.handlers.result_handlers", "quorate.django_tasks")
POLL_S = 0.05
COUNTS_LAG_S = 1.0

_orders = (f"order-{number}-x" for number in count(4711))


def call_of(size: int) -> Call:
    """Return new arguments, which compress about as badly as an attachment in Base64."""
    return next(_orders), base64.b64encode(random.randbytes(size * 3 // 4)).decode()


@contextmanager
def deployed(directory: Path, kafka: str) -> Iterator[RunningCluster]:
    """Run the voters and both workers, and set the variables that the interfaces read."""
    nodes = directory / "nodes"
    with ExitStack() as stack:
        running = stack.enter_context(
            running_cluster(nodes, (), kafka, web=True, prepare=lambda _: remove_handlers(nodes))
        )
        os.environ["QUORATE_API"] = ",".join(node["api"] for node in running.nodes)
        os.environ["DJANGO_SETTINGS_MODULE"] = "bench.interfaces.settings"
        os.environ["CELERY_RESULT_BACKEND"] = stack.enter_context(Redis(directory))
        for command in (
            [*QUORATE, "worker", "--handlers", ",".join(HANDLERS)],
            [sys.executable, "-m", "celery", "-A", "bench.interfaces.celery_app", "worker", "-c", "2"],
        ):
            stack.enter_context(running_worker(command, dict(os.environ), directory / "workers.log"))
        if not any(sum(each.ready for each in running.client.workers()) == 2 for _ in polling(WITHIN_S, POLL_S)):
            raise RuntimeError(f"the workers did not start: {(directory / 'workers.log').read_text()[-2000:]}")
        yield running


def finished(client: Client, handler: str, call: Call) -> int:
    task = client.submit(handler, *call)
    task.wait(WITHIN_S)
    return task.key


def cases(client: Client, oldest_order: str, oldest_key: int) -> Iterator[tuple[str, str, Callable[[], Any]]]:
    """Yield the name of each case, its operation, and a function that prepares the argument."""

    def dead_task(size: int) -> int:
        return finished(client, "refuse", call_of(size))

    def calls(number: int) -> list[Call]:
        return [call_of(min(SIZES.values())) for _ in range(number)]

    for operation in ("submit", "round_trip"):
        yield from ((f"{operation}_{name}", operation, partial(call_of, size)) for name, size in SIZES.items())
    yield from ((f"submit_{number}", "submit_many", partial(calls, number)) for number in COUNTS)
    yield "search", "search", lambda: oldest_order
    yield "explain_oldest", "explain", lambda: oldest_key
    for operation in ("explain", "retry"):
        yield from ((f"{operation}_dead_{name}", operation, partial(dead_task, size)) for name, size in SIZES.items())


def await_idle(client: Client) -> None:
    """Wait for the submitted tasks, so that they do not slow down the next case."""
    time.sleep(COUNTS_LAG_S)
    for _ in polling(WITHIN_S, POLL_S):
        if not any(queue.waiting or queue.running for queue in client.queues().queues):
            return
    raise RuntimeError(f"tasks are still queued after {WITHIN_S:g} s: {client.queues().queues}")


def measure(
    running: RunningCluster, directory: Path, names: Sequence[str], oldest: tuple[str, int], rounds: int
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the figures of each interface. The first round of each case warms up."""
    for name in names:
        with ExitStack() as stack:
            try:
                interface = INTERFACES[name](stack, running, directory)
            except PeerMissing as error:
                yield name, figure([], "ms", skip_reason=str(error))
                continue
            for case, operation, prepare in cases(running.client, *oldest):
                if perform := getattr(interface, operation, None):
                    times_ms = []
                    for _ in range(1 + rounds):
                        argument, started_s = prepare(), time.perf_counter()
                        perform(argument)
                        times_ms.append(1000 * (time.perf_counter() - started_s))
                    if operation.startswith("submit"):
                        await_idle(running.client)
                    print(f"{case}_{name}: {min(times_ms):.1f} ms at best", file=sys.stderr)
                    yield f"{case}_{name}", figure(times_ms[1:], "ms")


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--only", nargs="+", choices=INTERFACES, default=list(INTERFACES), help="these interfaces only")
    parser.add_argument("--scale", type=float, help="multiply the busy day's tasks (default: 1, or 0.1 with --quick)")
    options = parser.parse_args()
    rounds, directory = 3 if options.quick else 9, disk_directory(options.directory)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or each command compiles its modules again
    try:
        with bench_broker(options.directory) as kafka, deployed(directory, kafka) as running:
            call = call_of(min(SIZES.values()))
            oldest = call[0], finished(running.client, "echo", call)
            figures = {
                f"new_{name}": one for name, one in sorted(measure(running, directory, options.only, oldest, rounds))
            }
            busy_day.fill(running.client, options.scale or (0.1 if options.quick else 1.0))
            figures |= {
                f"busy_{name}": one for name, one in sorted(measure(running, directory, options.only, oldest, rounds))
            }
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("interfaces", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
