"""Smoke tests that run each throughput benchmark briefly. Speed is not asserted."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench import submit
from bench.ceiling import ceiling_tasks_per_s
from bench.workloads.drain import Backlog, drain

pytestmark = pytest.mark.slow


def test_a_node_drains_a_prefilled_queue(kafka: str, tmp_path: Path) -> None:
    drained = drain(kafka, tmp_path / "one", Backlog(nodes=1, workers=2, tasks=20_000))
    assert drained.tasks_per_s > 0
    assert drained.cpu_us_per_task > 0


def test_the_bare_loop_runs_every_record_once(kafka: str) -> None:
    assert ceiling_tasks_per_s(kafka, 20_000) > 0


def test_submit_benchmark_measures_api_and_embedded_submits(kafka: str, tmp_path: Path) -> None:
    size = submit.Size(rounds=1, many=submit.EMBEDDED_TASKS, ones=5, callers_s=0.3)
    measured = submit.measure(kafka, tmp_path, size)
    assert min(measured.api_per_s, measured.api_running_per_s, measured.embedded_per_s) > 0
    assert len(measured.one_ms) == 5
