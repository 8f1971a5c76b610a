"""Measure how much CPU time the web UI costs the nodes.

Usage: `python -m bench.page [--json] [--quick]`

The benchmark runs three nodes, and counts the CPU time of the threads that serve the UI and its requests to other
nodes. It measures three cases: no viewer, the start page open on an idle cluster, and the start page open while a
backlog runs at full speed. Identifying the threads needs py-spy (`pip install -e '.[bench]'`) and permission to inspect
processes.
"""

from __future__ import annotations

import contextlib
import http.client
import shutil
import threading
import time
from collections import defaultdict
from collections.abc import Iterator

import psutil

from bench.cost import ResourceUsage, thread_names
from bench.harness.backlog import disk_and_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.running_cluster import RunningCluster, executed, running_cluster
from bench.workloads.drain import HANDLERS, fill_lane

FIRST_PAGE = "/live?parts=summary,cluster,history"  # the stream of updates for the UI's start page
# Prefixes of the names of the threads whose CPU time is counted.
WEB_THREADS = ("web", "asyncio", "page")
API_THREADS = ("quorate-api",)  # they serve other nodes, and this benchmark's client, which is idle meanwhile
WARM_UP_S = 5.0  # the pause before a measurement
BUSY_PER_S = 50_000  # the target throughput of the busy cluster


@contextlib.contextmanager
def page_open(page: str) -> Iterator[None]:
    """Keep the start page's live stream open and read it, as a browser does. `page` is the base URL of the UI."""
    connection = http.client.HTTPConnection(page.removeprefix("http://"), timeout=30)
    connection.request("GET", FIRST_PAGE)
    response = connection.getresponse()
    if response.status != 200:
        raise RuntimeError(f"{page}{FIRST_PAGE} answers {response.status}")

    def read() -> None:
        with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            while response.read1():
                pass

    reader = threading.Thread(target=read, daemon=True)
    reader.start()
    try:
        yield
        if not reader.is_alive():
            raise RuntimeError("the stream of the page ended")
    finally:
        if connection.sock is not None:
            connection.sock.close()


def cores_of_page(running: RunningCluster, seconds: float) -> float:
    """Return how many cores the web UI keeps busy, summed over all nodes."""
    processes = [psutil.Process(int(node["pid"])) for node in running.nodes]
    began, before = time.monotonic(), ResourceUsage.now(processes)
    time.sleep(seconds)
    after, took_s = ResourceUsage.now(processes), time.monotonic() - began
    names = {thread: name for process in processes for thread, name in thread_names(process.pid).items()}
    counted = [thread for thread, name in names.items() if name.startswith(WEB_THREADS + API_THREADS)]
    return sum(after.cpu_ns.get(thread, 0) - before.cpu_ns.get(thread, 0) for thread in counted) / 1e9 / took_s


def main() -> None:
    options = bench_options(__doc__).parse_args()
    rounds, seconds = (1, 5.0) if options.quick else (3, 15.0)
    tasks = int(4 * seconds * BUSY_PER_S)  # with a margin, so that the backlog outlasts the measurement
    values: defaultdict[str, list[float]] = defaultdict(list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for number in range(0 if skip_reason else rounds):
            with running_cluster(directory / str(number), HANDLERS, kafka, workers=1, web=True) as running:
                page = str(running.nodes[0]["web"])
                time.sleep(WARM_UP_S)
                values["nobody_looks"].append(cores_of_page(running, seconds))
                with page_open(page):
                    time.sleep(WARM_UP_S)
                    values["page_open"].append(cores_of_page(running, seconds))
                    fill_lane(running, kafka, tasks)  # writes a backlog of no-op tasks to Kafka
                    time.sleep(WARM_UP_S / 2)
                    before, began = executed(running.client), time.monotonic()
                    values["page_open_busy"].append(cores_of_page(running, seconds))
                    ran = executed(running.client) - before
                    values["tasks_per_s"].append(ran / (time.monotonic() - began))
        shutil.rmtree(directory, ignore_errors=True)
    figures = {
        "nobody_looks": figure(values["nobody_looks"], "cores", 0.01, at_most=True, skip_reason=skip_reason),
        "page_open": figure(values["page_open"], "cores", skip_reason=skip_reason),
        "page_open_busy": figure(values["page_open_busy"], "cores", 0.05, at_most=True, skip_reason=skip_reason),
        "tasks_per_s": figure(values["tasks_per_s"], "/s", BUSY_PER_S, skip_reason=skip_reason),
    }
    print_report("page", rounds, figures, as_json=options.json)


if __name__ == "__main__":
    main()
