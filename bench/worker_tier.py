"""Compare handlers on three voters with handlers in three `quorate worker` processes.

Usage: `python -m bench.worker_tier [--json] [--quick]`

The tasks are those of `bench.steady`. The voters use TLS, tokens and `--acks all`, as in production.
"""

from __future__ import annotations

import os
import secrets
import shutil
import statistics
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import remove_handlers, running_cluster
from bench.harness.running_worker import running_worker
from bench.ordinary import SLOTS, Figures
from bench.peers.counting import WAITS
from bench.peers.steady_submitter import submit_steadily
from bench.steady import HANDLERS, Load, cpu_s
from bench.workloads.drain import with_descendants
from quorate.cluster.local.dev_broker import DevBroker
from quorate.consensus import make_authority, make_node_certificate

VOTERS = WORKERS = 3
# By rate: the warm-up and the measurement. The highest rate is last, because it can leave a backlog.
PHASES_S = {50: (12.0, 15.0), 10: (2.0, 15.0), 0: (4.0, 6.0), 200: (3.0, 6.0)}
QUICK_SHARE = 0.15  # of each phase
UNITS = {"rate": "1/s", "cores": "cores", "ms": "ms", "mb": "MB"}  # by a name's last word

Groups = Mapping[str, Sequence[int]]  # process IDs by role


def at_rate(rate: int, share: float, load: Load, counts: Path, groups: Groups) -> Figures:
    warm_s, measured_s = (share * seconds for seconds in PHASES_S[rate])
    with ThreadPoolExecutor(1) as thread:
        submits = thread.submit(load, rate, warm_s + measured_s) if rate else None
        time.sleep(warm_s)
        (counts / WAITS).write_text("")
        started_s, before_s = time.monotonic(), {role: cpu_s(pids) for role, pids in groups.items()}
        time.sleep(measured_s)
        waits_ms = [1000 * float(line) for line in (counts / WAITS).read_text().splitlines()]
        wall_s = time.monotonic() - started_s
        found = {f"{role}_cores": (cpu_s(pids) - before_s[role]) / wall_s for role, pids in groups.items()}
        if submits is not None:
            submits.result()
    found |= {"total_cores": sum(found.values()), "rate": len(waits_ms) / wall_s}
    for role in ("voter", "worker"):
        if pids := groups[f"{role}s"]:
            found[f"{role}_mb"] = (
                sum(each.memory_full_info().pss for each in with_descendants([*pids])) / 1e6 / len(pids)
            )
    if rate and len(waits_ms) > 1:
        percentiles = statistics.quantiles(waits_ms, n=100, method="inclusive")
        found |= {"start_p50_ms": percentiles[49], "start_p99_ms": percentiles[98]}
    return found


def secure(certs: Path) -> dict[str, str]:
    """Create a certificate authority and tokens, and return the variables for nodes that use them."""
    make_authority(certs)
    token, ca = secrets.token_hex(16), str(certs / "ca.crt")
    (certs / "tokens").touch(0o600)
    (certs / "tokens").write_text(f"operate bench {token}\n")
    os.environ.update(QUORATE_CA=ca, QUORATE_TOKEN=token)  # for the clients in this process, and the workers
    return {"QUORATE_TLS_DIR": str(certs), "QUORATE_API_TOKENS": str(certs / "tokens")}


def of_layout(directory: Path, workers: int, share: float) -> Figures:
    """Measure a new cluster and broker. Without `workers`, the voters run the handler."""
    (counts := directory / "counts").mkdir(parents=True)
    variables = secure(directory / "certs")
    variables |= {"BENCH_COUNTS": str(counts), "BENCH_SLOTS": str(SLOTS // VOTERS)}

    def prepare(nodes: Sequence[dict[str, Any]]) -> None:
        for node in nodes:
            make_node_certificate(directory / "certs", node["peer"])
        if workers:
            remove_handlers(directory / "nodes")

    with ExitStack() as stack:
        broker = DevBroker(directory / "broker")
        stack.callback(broker.stop)
        cluster = running_cluster(
            directory / "nodes",
            () if workers else HANDLERS,
            broker.start(),
            nodes=VOTERS,
            environment=variables,
            prepare=prepare,
        )
        up = stack.enter_context(cluster)
        apis = (node["api"] for node in up.nodes)
        groups = {
            "voters": [int(node["pid"]) for node in up.nodes],
            "workers": [
                stack.enter_context(running_worker(["--api", next(apis)], HANDLERS, variables)) for _ in range(workers)
            ],
            "broker": [broker.pid or 0],
        }
        load = partial(submit_steadily, partial(up.client.submit, "steady"))
        found = {rate: at_rate(rate, share, load, counts, groups) for rate in PHASES_S}
    return {f"at_{rate}_{field}": value for rate, figures in found.items() for field, value in figures.items()}


def main() -> None:
    options = bench_options(__doc__).parse_args()
    directory, share = disk_directory(options.directory), QUICK_SHARE if options.quick else 1.0
    try:
        summary = {
            f"{layout}_{name}": figure([value], UNITS[name.rpartition("_")[2]])
            for layout, workers in (("on_voters", 0), ("on_workers", WORKERS))
            for name, value in of_layout(directory / layout, workers, share).items()
        }
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("worker_tier", 1, summary, as_json=options.json)


if __name__ == "__main__":
    main()
