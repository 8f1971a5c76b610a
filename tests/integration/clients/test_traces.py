"""OpenTelemetry traces continue from the submit into every type of worker, which flushes its spans on exit."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.sdk.trace import TracerProvider

from tests.clusters import Clusters

pytestmark = pytest.mark.timeout(120)

HANDLERS = ("in_a_process", "in_a_thread", "in_a_loop", "at_the_second_attempt")
WITHIN_S = 40.0


def test_a_run_continues_the_trace_of_its_submit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clusters: Clusters
) -> None:
    folder = tmp_path / "spans"
    folder.mkdir()
    monkeypatch.setenv("SPANS", str(folder))
    module = "tests.integration.clients.traced_handlers"
    cluster = clusters.start(1, (module,))
    client = cluster.client
    with TracerProvider().get_tracer("of the user").start_as_current_span("request") as request:
        traced = [client.submit(name) for name in HANDLERS]
    plain = client.submit("in_a_process")
    assert [one.result(WITHIN_S) for one in (*traced, plain)] == ["process", "threads", "loop", 2, "process"]
    cluster.down()
    trace_id = f"0x{request.get_span_context().trace_id:032x}"
    spans = [json.loads(line) for file in folder.iterdir() for line in file.read_text().splitlines()]
    runs = {name: [span for span in spans if span["name"] == f"run {name}"] for name in HANDLERS}
    assert {name: len(found) for name, found in runs.items()} == dict.fromkeys(HANDLERS, 1) | {HANDLERS[-1]: 2}
    assert {span["context"]["trace_id"] for found in runs.values() for span in found} == {trace_id}
    assert [_parent_of(span, spans) for span in spans if span["name"] == "work"].count(None) == 1  # the untraced task
    first, second = sorted(runs[HANDLERS[-1]], key=lambda span: span["attributes"]["quorate.attempt"])
    assert (first["status"]["status_code"], second["status"]["status_code"]) == ("ERROR", "UNSET")
    assert first["parent_id"] == second["parent_id"] == second["links"][0]["context"]["span_id"]


def _parent_of(span: dict[str, Any], spans: list[dict[str, Any]]) -> str | None:
    return next((one["name"] for one in spans if one["context"]["span_id"] == span["parent_id"]), None)
