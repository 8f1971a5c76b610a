"""What a node tells a metrics system, and whether dashboard, alert rules and docs speak of what there is."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from quorate.cluster.values.topics import DELAYED, LANES, PARKED
from quorate.cluster.values.views import (
    BacklogView,
    HandlerRunsView,
    LanesView,
    LaneView,
    NodeView,
    PeerView,
    RunnerView,
    RunsView,
)
from quorate.cluster.web.metrics import NodeMetrics
from quorate.executor.histogram import Histogram

pytestmark = pytest.mark.unit
PROJECT = Path(__file__).parents[3]
MONITORING = PROJECT / "examples" / "monitoring"
OPEN_METRICS = "application/openmetrics-text; version=1.0.0"
OTHERS = ("quorate_log", "quorate_token")

NODE = NodeView(
    name="n1",
    peer="n1:7000",
    api="n1:7001",
    pid=1,
    version="1.0",
    ready=True,
    leader="n2:7000",
    is_leader=False,
    term=3,
    session=1,
    executed=10,
    high_water=20,
    state_hash="",
    kafka="",
    peers=(
        PeerView(name="n2", peer="n2:7000", api="", connected=True),
        PeerView(name="", peer="n3", api="", connected=False),
    ),
    counters={
        "in_doubt": 2,
        "dead_open": 1,
        "double_effects": 0,
        "ledger_entries": 5,
        "ledger_flushes": 4,
        "ledger_flush_us": 2_000_000,
    },
    certificate_ends="2027-01-01T00:00:00+00:00",
)


def runs() -> RunsView:
    took, waited = Histogram(), Histogram()
    took.add(0.02, 3)
    waited.add(100.0, 4)
    times = {
        "run_counts": tuple(took.counts),
        "run_sum_s": took.sum_s,
        "wait_counts": tuple(waited.counts),
        "wait_sum_s": waited.sum_s,
    }
    mail = HandlerRunsView(handler='ma"il\n', submitted=5, started=4, done=3, failed=1, retried=1, dead=0, **times)  # type: ignore[arg-type]
    return RunsView(node="n1", handlers=(mail,))


def lanes(left: int, seen_s_ago: float = 1.0) -> LanesView:
    now_ms = int(time.time() * 1000)
    return LanesView(
        node="n1",
        lanes=tuple(
            LaneView(lane=lane, queued=0, running=1, slots=2, waiting=7, waits_since_ms=now_ms - 60_000)
            for lane in LANES
        ),
        runners=(RunnerView(pid=2, form="process", is_long=False, slots=1, running=1, state="ready", rss_bytes=1000),)
        * 2,
        backlog=tuple(
            BacklogView(lane=lane, tasks=left, seconds=0.0, paused=lane == "io-long", work_s=left * 0.5)
            for lane in (*LANES, DELAYED, PARKED)
        ),
        backlog_ms=now_ms - int(seen_s_ago * 1000),
    )


def scraped(view: LanesView) -> dict[str, list[Sample]]:
    answers: Any = SimpleNamespace(view=lambda: NODE, lanes=lambda with_reasons: view, runs=lambda after_ms: runs())
    text, content_type = NodeMetrics(answers).text(OPEN_METRICS)
    assert content_type.startswith("application/openmetrics-text")
    found: dict[str, list[Sample]] = {}
    for family in text_string_to_metric_families(text.decode()):
        for sample in family.samples:
            found.setdefault(sample.name, []).append(sample)
    return found


def test_a_scrape_is_open_metrics_with_users_names_as_text() -> None:
    found = scraped(lanes(left=6))
    (failed,) = found["quorate_tasks_failed_total"]
    assert (failed.labels, failed.value) == ({"handler": 'ma"il\n'}, 1)
    assert {one.labels["le"]: one.value for one in found["quorate_run_duration_seconds_bucket"]}["0.025"] == 3
    assert found["quorate_start_latency_seconds_count"][0].value == 4
    assert found["quorate_members_connected"][0].value == 2
    assert [one.value for one in found["quorate_lane_oldest_waiting_seconds"]] == [pytest.approx(60, abs=5)] * 4
    assert found["quorate_workers_memory_bytes"][0].value == 2000


def test_the_work_left_is_zero_only_when_no_task_is_left_and_never_guessed() -> None:
    assert scraped(lanes(left=6))["quorate_work_left_seconds"][0].value == 18
    assert scraped(lanes(left=0))["quorate_work_left_seconds"][0].value == 0
    assert "quorate_work_left_seconds" not in scraped(lanes(left=0, seen_s_ago=60)), "an autoscaler would believe it"


def named_in(path: Path) -> Iterator[str]:
    for name in re.findall(r"\bquorate_[a-z_]+\b", path.read_text()):
        if name not in OTHERS:
            yield name


@pytest.mark.parametrize("file", ["grafana.json", "alerts.yml", "alerts_test.yml"])
def test_dashboard_and_rules_ask_for_metrics_that_there_are(file: str) -> None:
    assert set(named_in(MONITORING / file)) <= scraped(lanes(left=1)).keys()


def test_the_docs_name_each_metric() -> None:
    told = {
        re.sub(r"_(total|bucket|count|sum|info|created)$", "", name)
        for name in named_in(PROJECT / "docs/operate/monitoring.md")
    }
    there = {re.sub(r"_(total|bucket|count|sum|info|created)$", "", name) for name in scraped(lanes(left=1))}
    assert told == {name for name in there if name.startswith("quorate_")}


def test_the_alert_rules_do_as_their_own_tests_say() -> None:
    promtool = shutil.which("promtool")
    if promtool is None:
        if os.environ.get("QUORATE_REQUIRE_ALL") == "1":
            pytest.fail("promtool is missing: it comes with Prometheus")
        pytest.skip("promtool is not here: it comes with Prometheus")
    ended = subprocess.run(
        [promtool, "test", "rules", "alerts_test.yml"], cwd=MONITORING, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
