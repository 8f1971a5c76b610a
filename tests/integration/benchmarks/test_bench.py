"""Smoke tests that run each benchmark workload once, briefly and on small ledgers. Speed is not asserted."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import grpc
import pytest

from bench import balance, busy_day, failover, fairness, lanes, latency, ledger, versus
from bench.harness.big_ledger import big_ledger, create_data_directory
from bench.harness.node_group import NodeGroup
from bench.harness.running_cluster import FLOOD_HANDLERS, running_cluster
from bench.peers.grpc_calls import Calls
from bench.peers.python_peers import noop_tasks_per_s
from bench.plots import flood_charts
from bench.workloads import turns
from bench.workloads.__main__ import in_pools, on_node
from bench.workloads.catalog import WORKLOADS
from tests.chaos.upgrades.versioned_node import unpack_release

pytestmark = pytest.mark.slow

TINY = ledger.Plan(runs=1, claims_s=0.2, other_s=0.1, idle_s=0.1, stall_s=0.1)


def test_ledger_benchmark_runs_every_workload_on_three_nodes(tmp_path: Path) -> None:
    values = ledger.Values(list)
    ledger.measure_quorate(TINY, tmp_path / "own", values)
    assert values["failed_calls"] == [0]
    assert min(values["claims_per_s_64"] + values["claims_per_s_64_follower"]) > 0
    assert min(values["marks_per_s"] + values["marks_per_s_interleaved"]) > 0
    assert not (tmp_path / "own").exists()


def test_ledger_benchmark_runs_on_stock_pysyncobj(tmp_path: Path) -> None:
    values = ledger.Values(list)
    ledger.measure_stock(TINY, tmp_path / "stock", values)
    assert values["calls_per_s_64"][0] > 0


def test_nodes_start_from_a_generated_ledger(tmp_path: Path) -> None:
    group = NodeGroup(ledger.QUORATE_NODE, tmp_path / "big", str(ledger.SNAPSHOT_NEVER_S))
    sections = big_ledger(dense=1000, scattered=100)
    for address in group.addresses:
        create_data_directory(sections, directory=group.data_directory(address), node=address, founders=group.addresses)
    with group:
        counts = {node.ask("counts")["executed"] for node in group.nodes.values()}
    assert counts == {1100}


def test_failover_benchmark_measures_the_outage_after_a_leader_kill(tmp_path: Path) -> None:
    [silence] = failover.ledger_downtimes(1, tmp_path / "failover")
    assert 0 < silence < failover.ANSWER_WITHIN_S


def test_calls_over_grpc_are_counted_when_they_succeed_and_when_they_fail() -> None:
    # Given a server that refuses every second request
    seen: list[bytes] = []

    def put(request: bytes, context: grpc.ServicerContext) -> bytes:
        seen.append(request)
        if len(seen) % 2 == 0:
            context.abort(grpc.StatusCode.UNAVAILABLE, "no leader")
        return b"\x0a\x00"

    with ThreadPoolExecutor(1) as workers:
        server = grpc.server(workers)
        handler = grpc.unary_unary_rpc_method_handler(put)
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("bench.Calls", {"Put": handler}),))
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()

        # When four callers send for a moment
        calls = Calls(f"127.0.0.1:{port}", "/bench.Calls/Put", iter([b"request"] * 100_000))
        answered = calls.run(callers=4, seconds=0.2)
        server.stop(None).wait()

    # Then every request has finished, and half of them have succeeded
    assert len(answered.latencies_s) + answered.failed == len(seen)
    assert abs(len(answered.latencies_s) - answered.failed) <= 1
    assert set(seen) == {b"request"}


def test_latency_benchmark_measures_the_time_from_submit_to_start(kafka: str, tmp_path: Path) -> None:
    plan = latency.Plan(runs=1, seconds=0.3, nodes=(1,))
    values = latency.Values(list)
    latency.measure_quorate(plan, 1, tmp_path / "latency", kafka, values)
    assert values["start_p99_ms_200"][0] >= values["start_p50_ms_200"][0] > 0
    assert values["start_p50_ms_1000"][0] > 0
    assert not (tmp_path / "latency" / "cluster").exists()


def test_flood_benchmark_records_samples_and_draws_a_chart(
    kafka: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lanes, "LAST_START_WITHIN_S", 30.0)  # or the run may end before the first worker has started
    with running_cluster(tmp_path / "cluster", FLOOD_HANDLERS, kafka, nodes=1) as running:
        run = lanes.run_flood(running.client, "sleep_long", tmp_path / "moments", short_s=0.5)
    assert len(run.flood.shorts) == 5
    assert 1 <= len(run.flood.longs) <= lanes.LONG_TASKS
    assert sum(run.samples[-1].processes.values()) >= 1
    said = flood_charts.draw_flood(run, "sleep", tmp_path)
    assert said == flood_charts.NOT_INSTALLED or (tmp_path / "flood-waits-sleep.svg").exists()


@pytest.mark.alone  # its backlog runs on 192 threads, as fast as the machine allows
@pytest.mark.timeout(240)
def test_probes_start_beside_the_backlog_in_every_fairness_case(kafka: str, tmp_path: Path) -> None:
    plan, values = fairness.Plan(runs=1, tasks=20_000, seconds=0.3, settle_s=0.1), latency.Values(list)
    fairness.measure(kafka, tmp_path, plan, fairness.CASES, values)
    figures = fairness.figures_of(values, "")
    assert [name for name, figure in figures.items() if figure["median"] is None] == []
    assert figures["backlog_per_s_paused"]["median"] == 0
    assert figures["index_bytes_per_task"]["median"] > 0


def test_both_balance_workloads_finish(kafka: str, tmp_path: Path) -> None:
    plan, values = balance.Plan(runs=1, tasks_per_worker=2, task_s=0.1, probing_s=0.3), latency.Values(list)
    balance.measure_batch(partial(balance.quorate, kafka), tmp_path / "batch", plan, values)
    balance.measure_waits(partial(balance.quorate, kafka), tmp_path / "waits", plan, values)
    assert values["total_to_shared_queue"][0] >= 1
    assert values["longest_wait_ms"][0] >= values["wait_p50_ms"][0] > 0


def test_huey_benchmark_runs_in_its_own_environment() -> None:
    rate = noop_tasks_per_s("huey", quick=True)
    assert isinstance(rate, float), rate
    assert rate > 100


def test_a_real_workload_runs_on_a_node_and_in_a_plain_pool(kafka: str, tmp_path: Path) -> None:
    workload = WORKLOADS["queueing_service"]
    [pool] = in_pools([(workload, 20)], 3.0, tmp_path)
    [node], _ = on_node([workload], 3.0, kafka, tmp_path)
    assert pool.per_s > 0
    assert node.per_s > 0


@pytest.mark.timeout(180)
def test_thousands_of_tenants_all_run_in_the_busy_day_benchmark(tmp_path: Path, kafka: str) -> None:
    figures = busy_day.measure("tenants", 0.006, kafka, tmp_path / "node")
    assert (figures["tenants_refused"], figures["tenants_run_s"] > 0) == (0, True)


@pytest.mark.timeout(240)
def test_an_exported_commit_runs_a_turn_of_every_workload(tmp_path, kafka):
    versus.export("HEAD", tmp_path / "tree")
    with versus.side(tmp_path / "tree", tmp_path / "cluster", kafka, nodes=1) as turn:
        assert min(map(turn, turns.WORKLOADS)) > 0


@pytest.mark.timeout(120)
def test_the_previous_release_runs_a_turn_with_todays_benchmarks(tmp_path, kafka):
    tree = unpack_release("0.7", tmp_path / "tree")
    shutil.copytree(versus.ROOT / "bench", tree / "bench")
    with versus.side(tree, tmp_path / "cluster", kafka, nodes=1) as turn:
        assert turn("round_trip") > 0
