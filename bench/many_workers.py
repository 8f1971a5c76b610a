"""Compare the voters' CPU time per task with 100 workers and with three.

Usage: `python -m bench.many_workers [--json] [--quick]`

Three voters get 50 single submits per second. All workers are in one process. They use the real protocol, but their
executors only pretend to run each task for 20 ms.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import executed, running_cluster
from bench.peers import light_workers
from bench.peers.steady_submitter import submit_steadily
from bench.steady import cpu_s
from quorate.cluster.clocks import polling

FEW, MANY = 3, 100
RATE = 50
WARM_UP_S, MEASURED_S = 8.0, 20.0
QUICK_SHARE = 0.25
READY_S = 60.0
TARGET = 1.5


def voters_ms_per_task(workers: int, kafka: str, directory: Path, share: float) -> float:
    with running_cluster(directory, (), kafka) as running:
        client, voters = running.client, [int(node["pid"]) for node in running.nodes]
        apis = ",".join(node["api"] for node in running.nodes)
        with subprocess.Popen([sys.executable, "-m", light_workers.__name__, apis, str(workers)]) as program:
            try:
                if not any(sum(each.ready for each in client.workers()) == workers for _ in polling(READY_S, 0.2)):
                    raise RuntimeError(f"{workers} workers did not attach within {READY_S:g} s")
                with ThreadPoolExecutor(1) as thread:
                    submit = partial(client.submit, light_workers.HANDLER)
                    submits = thread.submit(submit_steadily, submit, RATE, share * (WARM_UP_S + MEASURED_S))
                    time.sleep(share * WARM_UP_S)
                    before_s, before_tasks = cpu_s(voters), executed(client)
                    submits.result()
                    return 1000 * (cpu_s(voters) - before_s) / (executed(client) - before_tasks)
            finally:
                program.kill()


def main() -> None:
    options = bench_options(__doc__).parse_args()
    directory, share = disk_directory(options.directory), QUICK_SHARE if options.quick else 1.0
    try:
        with bench_broker(options.directory) as kafka:
            few_ms, many_ms = (voters_ms_per_task(count, kafka, directory / "nodes", share) for count in (FEW, MANY))
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    figures = {
        f"voters_ms_per_task_{FEW}_workers": figure([few_ms], "ms"),
        f"voters_ms_per_task_{MANY}_workers": figure([many_ms], "ms"),
        "ratio": figure([many_ms / few_ms], "", TARGET, at_most=True),
    }
    print_report("many_workers", 1, figures, as_json=options.json)


if __name__ == "__main__":
    main()
