"""A scrape of the metrics of a sample node, in which every metric has a value. `make reference` documents it."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

from prometheus_client.metrics_core import Metric
from prometheus_client.openmetrics.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from quorate.cluster.values.log.topics import DELAYED, LANES, PARKED
from quorate.cluster.values.views import (
    BacklogView,
    HandlerRunsView,
    LanesView,
    LaneView,
    NodeView,
    PeerView,
    ProblemView,
    QueuesView,
    QueueView,
    RunnerView,
    RunsView,
    WorkerView,
)
from quorate.cluster.web.metrics import NodeMetrics
from quorate.executor.values.histogram import Histogram

OPEN_METRICS = "application/openmetrics-text; version=1.0.0"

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
        "aliases": 3,
        "double_effects": 0,
        "ledger_entries": 5,
        "ledger_flushes": 4,
        "ledger_flush_us": 2_000_000,
    },
    certificate_ends="2027-01-01T00:00:00+00:00",
    problems=(ProblemView(about="Kafka", action="write", reason="MSG_SIZE_TOO_LARGE", sentence="", is_wrong=True),),
    workers=tuple(WorkerView(name="w1", session=session, state="ready", ready=True, done=3) for session in (5, 6)),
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


def queues(counted_ms: int) -> QueuesView:
    mail = QueueView(handler="mail", waiting=700, running=2, since_ms=counted_ms - 60_000, reason="rate-limit")
    return QueuesView(queues=(QueueView(handler="idle"), mail), is_complete=True, counted_ms=counted_ms)


def families(view: LanesView) -> list[Metric]:
    answers: Any = SimpleNamespace(view=lambda: NODE, lanes=lambda with_reasons: view, runs=lambda after_ms: runs())
    answers.queues = lambda: queues(view.backlog_ms)
    text, content_type = NodeMetrics(answers).text(OPEN_METRICS)
    assert content_type.startswith("application/openmetrics-text")
    return list(text_string_to_metric_families(text.decode()))  # type: ignore[no-untyped-call]


def scraped(view: LanesView) -> dict[str, list[Sample]]:
    found: dict[str, list[Sample]] = {}
    for family in families(view):
        for sample in family.samples:
            found.setdefault(sample.name, []).append(sample)
    return found
