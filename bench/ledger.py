"""Measure the ledger's throughput and latency, and the cost of a long-lived ledger.

Usage: `python -m bench.ledger [--json] [--quick]`

In the names of figures, `_64` and `_1` are the number of callers, `_3` is the total of three nodes, and `_1e9` means a
ledger with a billion executed keys.

Three ledger nodes run in separate processes on loopback and flush to disk. The callers are threads of a node's own
process, as in an application that embeds it. For comparison, each run also measures unmodified (*stock*) pysyncobj and,
if it is installed, etcd.
"""

from __future__ import annotations

import shutil
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.harness.big_ledger import DENSE_KEYS, SCATTERED_KEYS, big_ledger, create_data_directory
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import NodeGroup, disk_directory
from bench.peers import etcd

QUORATE_NODE, STOCK_NODE = "bench.harness.ledger_node", "bench.peers.stock_pysyncobj"
SNAPSHOT_NEVER_S = 3600.0
THREADS = 64
MARKS_WINDOW = 8  # calls in flight, each with 4,096 keys
WARM_UP_S = 0.3
SETTLE_S = 0.5  # pause before idle CPU use is measured
SNAPSHOT_EVERY_S = 2.0  # while snapshot stalls are measured
MB = 1 << 20

Values = defaultdict[str, list[float]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The number of runs and the duration of each load.

    Attributes:
        claims_s: Concurrent claims at the leader.
        other_s: Claims at a follower, claims from one caller, and marks.
        idle_s: No load, for measuring idle CPU use.
        stall_s: Claims while snapshots are taken.
    """

    runs: int
    claims_s: float
    other_s: float
    idle_s: float
    stall_s: float


FULL = Plan(runs=5, claims_s=4.0, other_s=3.0, idle_s=10.0, stall_s=12.0)
QUICK = Plan(runs=3, claims_s=0.8, other_s=0.4, idle_s=1.0, stall_s=2.5)


def measure_quorate(plan: Plan, directory: Path, values: Values) -> None:
    """Measure claims, marks and idle CPU use on a new ledger. `ask` makes a node generate the named load."""
    with NodeGroup(QUORATE_NODE, directory, str(SNAPSHOT_NEVER_S)) as group:
        leader, follower = group.nodes[group.leader()], group.nodes[group.follower()]
        leader.ask("claims", threads=THREADS, seconds=WARM_UP_S)
        at_leader = leader.ask("claims", threads=THREADS, seconds=plan.claims_s)
        at_follower = follower.ask("claims", threads=THREADS, seconds=plan.other_s)
        single = leader.ask("claims", threads=1, seconds=plan.other_s)
        consecutive = leader.ask("marks", window=MARKS_WINDOW, seconds=plan.other_s, interleaved=False)
        every_third_key = leader.ask("marks", window=MARKS_WINDOW, seconds=plan.other_s, interleaved=True)
        time.sleep(SETTLE_S)
        began, cpu_s = time.monotonic(), group.cpu_s()
        time.sleep(plan.idle_s)
        idle = (group.cpu_s() - cpu_s) / (time.monotonic() - began)
    values["claims_per_s_64"].append(at_leader["per_s"])
    values["claim_p50_ms_64"].append(at_leader["p50_ms"])
    values["claim_p99_ms_64"].append(at_leader["p99_ms"])
    values["claims_per_s_64_follower"].append(at_follower["per_s"])
    values["calls_per_entry_64"].append(at_leader["calls_per_entry"])
    values["claim_p50_ms_1"].append(single["p50_ms"])
    values["claim_p99_ms_1"].append(single["p99_ms"])
    values["marks_per_s"].append(consecutive["marks_per_s"])
    values["marks_per_s_interleaved"].append(every_third_key["marks_per_s"])
    values["idle_cpu_cores_3"].append(idle)
    values["failed_calls"].append(
        sum(one["failed"] for one in (at_leader, at_follower, single, consecutive, every_third_key))
    )


def measure_stock(plan: Plan, directory: Path, values: Values) -> None:
    with NodeGroup(STOCK_NODE, directory) as group:
        leader = group.nodes[group.leader()]
        leader.ask("claims", threads=THREADS, seconds=WARM_UP_S)
        concurrent = leader.ask("claims", threads=THREADS, seconds=plan.claims_s)
        single = leader.ask("claims", threads=1, seconds=plan.other_s)
    _record_calls(values, concurrent, single)


def measure_etcd(plan: Plan, directory: Path, values: Values) -> None:
    with etcd.EtcdGroup(directory) as group:
        group.puts(callers=THREADS, seconds=WARM_UP_S)
        concurrent = group.puts(callers=THREADS, seconds=plan.claims_s)
        single = group.puts(callers=1, seconds=plan.other_s)
    _record_calls(values, concurrent, single)


def _record_calls(values: Values, concurrent: dict[str, Any], single: dict[str, Any]) -> None:
    values["calls_per_s_64"].append(concurrent["per_s"])
    values["call_p50_ms_64"].append(concurrent["p50_ms"])
    values["call_p99_ms_64"].append(concurrent["p99_ms"])
    values["call_p50_ms_1"].append(single["p50_ms"])
    values["call_p99_ms_1"].append(single["p99_ms"])


def measure_big(plan: Plan, directory: Path, values: Values) -> None:
    """Measure the restart time, memory, snapshot size and snapshot stall of a long-lived ledger."""
    sections = big_ledger()
    group = NodeGroup(QUORATE_NODE, directory, str(SNAPSHOT_EVERY_S))
    for address in group.addresses:
        create_data_directory(sections, directory=group.data_directory(address), node=address, founders=group.addresses)
    del sections
    with group:
        leader, follower = group.leader(), group.follower()
        old_snapshots = {path.name for path in group.data_directory(leader).glob("snapshot-*")}
        claims = group.nodes[leader].ask("claims", threads=1, seconds=plan.stall_s)
        snapshots = group.data_directory(leader).glob("snapshot-*")
        new_snapshots = [path for path in snapshots if path.name not in old_snapshots]
        if not new_snapshots:
            raise RuntimeError(f"no snapshot was taken within {plan.stall_s:g} s")
        values["snapshot_stall_ms"].append(claims["longest_gap_ms"])
        values["snapshot_bytes_1e9"].append(max(path.stat().st_size for path in new_snapshots))
        for _ in range(plan.runs):
            group.nodes[follower].kill()
            began = time.monotonic()
            node = group.start(follower)
            node.ask("ready")
            node.ask("claims", threads=1, seconds=0.0)  # a single claim
            values["restart_s_1e9"].append(time.monotonic() - began)
            executed = node.ask("counts")["executed"]
            if executed < DENSE_KEYS + SCATTERED_KEYS:
                raise RuntimeError(f"the node came back with {executed} executed keys")
        for node in group.nodes.values():
            memory = node.memory()
            values["rss_bytes_1e9"].append(memory.now_bytes)
            values["rss_peak_bytes_1e9"].append(memory.peak_bytes)


def ratios(quorate_values: list[float], peer: list[float]) -> list[float]:
    """Return the ratio of Quorate's value to the peer's for each run."""
    return [quorate_value / peer_value for quorate_value, peer_value in zip(quorate_values, peer, strict=True)]


def quorate_figures(quorate_values: Values, puts: Values, stock: Values) -> dict[str, Any]:
    """Return Quorate's figures with their targets. `puts` holds the results of etcd, and `stock` of pysyncobj."""
    claims = quorate_values["claims_per_s_64"]
    return {
        "marks_per_s": figure(quorate_values["marks_per_s"], "1/s", 4_000_000),
        "marks_per_s_interleaved": figure(quorate_values["marks_per_s_interleaved"], "1/s", 1_000_000),
        "claims_per_s_64": figure(claims, "1/s", 25_000),
        "claims_per_s_64_follower": figure(quorate_values["claims_per_s_64_follower"], "1/s"),
        "claim_p50_ms_64": figure(quorate_values["claim_p50_ms_64"], "ms"),
        "claim_p99_ms_64": figure(quorate_values["claim_p99_ms_64"], "ms"),
        "calls_per_entry_64": figure(quorate_values["calls_per_entry_64"], ""),
        "claim_p50_ms_1": figure(quorate_values["claim_p50_ms_1"], "ms", 1, at_most=True),
        "claim_p99_ms_1": figure(quorate_values["claim_p99_ms_1"], "ms", 10, at_most=True),
        "ratio_to_etcd_puts_64": figure(
            ratios(claims, puts["calls_per_s_64"]) if puts else [], "", 5, skip_reason=etcd.MISSING
        ),
        "ratio_to_stock_pysyncobj": figure(ratios(claims, stock["calls_per_s_64"]), "", 6),
        "snapshot_bytes_1e9": figure(quorate_values["snapshot_bytes_1e9"], "bytes", 16 * MB, at_most=True),
        "snapshot_stall_ms": figure(quorate_values["snapshot_stall_ms"], "ms", 50, at_most=True),
        "restart_s_1e9": figure(quorate_values["restart_s_1e9"], "s", 0.5, at_most=True),
        "rss_bytes_1e9": figure(quorate_values["rss_bytes_1e9"], "bytes", 64 * MB, at_most=True),
        "rss_peak_bytes_1e9": figure(quorate_values["rss_peak_bytes_1e9"], "bytes"),
        "idle_cpu_cores_3": figure(quorate_values["idle_cpu_cores_3"], "cores", 0.09, at_most=True),
        "failed_calls": figure(quorate_values["failed_calls"], "", 0, at_most=True),
    }


def peer_figures(values: Values) -> dict[str, Any]:
    return {name: figure(samples, "ms" if "_ms_" in name else "1/s") for name, samples in values.items()}


def main() -> None:
    options = bench_options(__doc__).parse_args()
    plan = QUICK if options.quick else FULL
    quorate_values, stock, puts = Values(list), Values(list), Values(list)
    directory = disk_directory(options.directory)
    try:
        for _ in range(plan.runs):
            measure_quorate(plan, directory / "own", quorate_values)
            measure_stock(plan, directory / "stock", stock)
            if etcd.installed():
                measure_etcd(plan, directory / "etcd", puts)
        measure_big(plan, directory / "big", quorate_values)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    peers = {"stock_pysyncobj": peer_figures(stock)}
    if puts:
        peers[f"etcd_{etcd.version()}"] = peer_figures(puts)
    print_report("ledger", plan.runs, quorate_figures(quorate_values, puts, stock), peers, as_json=options.json)


if __name__ == "__main__":
    main()
