"""A node's Prometheus and OpenMetrics metrics.

No state is kept here: each scrape reads the node's existing counters. `make reference` generates
docs/reference/metrics.md from the help texts and from the notes of `NodeMetrics`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from itertools import accumulate
from operator import attrgetter
from typing import Any

from prometheus_client import CollectorRegistry, ProcessCollector
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    SummaryMetricFamily,
)
from prometheus_client.exposition import choose_encoder
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.api.node_api import NodeApi
from quorate.cluster.values.log.topics import LANES
from quorate.cluster.values.timings import DEFAULT_TIMINGS, Timings
from quorate.cluster.values.views import (
    HandlerRunsView,
    LanesView,
    NodeView,
    QueuesView,
    QueueView,
    RunsView,
    WorkerView,
)
from quorate.executor.internal_api import EDGES_S

QUEUES_MAX = 200  # queue metrics cover only this many handlers, those with the most tasks

HANDLER_COUNTERS = {
    "submitted": "Tasks accepted by this node.",
    "started": "Runs started on this node, including retries.",
    "done": "Runs that succeeded.",
    "failed": "Runs that raised an error, timed out or crashed their worker.",
    "retried": "Failed runs that will be retried.",
    "dead": "Tasks that failed permanently.",
}
# The metric name and help text, by the name of the node's counter.
DISPATCH_COUNTERS = {
    "passed_on": ("quorate_lent_tasks", "Tasks that this node lent to other nodes."),
    "borrowed": ("quorate_borrowed_tasks", "Tasks that this node borrowed from other nodes."),
    "copied_forward": (
        "quorate_copied_forward_tasks",
        "Waiting tasks copied to the end of the log to free disk space.",
    ),
    "reread_bytes": ("quorate_reread_bytes", "Bytes read from Kafka again. If it grows fast, raise --cache-mb."),
    "broadcasts_dropped": (
        "quorate_dropped_broadcasts",
        "Celery events and control messages dropped because a receiver was too slow.",
    ),
}
CLUSTER = "Cluster-wide: every node reports the same value."

Row = Sequence[Any]  # the values of a sample's labels, and then its own


class NodeMetrics:
    """The metrics of one node, which must have started before they are scraped.

    - A metric is per node unless it is described as cluster-wide. Aggregate per-node counts with `sum`, and
      cluster-wide metrics with `max`.
    - In its per-node metrics, a node reports its 200 busiest handlers individually and combines the rest under
      `(others)`. The cluster-wide metrics cover the 200 handlers with the most tasks.
    - Only a worker's host reports that worker, so a node has series for at most 200 workers on each port. The host's
      metrics by handler and by lane include its workers' tasks.
    - A node also reports the standard metrics of its process, such as `process_resident_memory_bytes`.
    """

    def __init__(self, node: NodeApi, timings: Timings = DEFAULT_TIMINGS) -> None:
        self._registry = CollectorRegistry()
        self._registry.register(_NodeCollector(node, timings.stale_backlog_s))
        ProcessCollector(registry=self._registry)

    def text(self, accept: str) -> tuple[bytes, str]:
        """Return the metrics and their content type: OpenMetrics if accepted, otherwise Prometheus text."""
        encode, content_type = choose_encoder(accept)
        return encode(self._registry), content_type


class _NodeCollector(Collector):
    """Builds the metrics on each scrape from the status reports of the local node."""

    def __init__(self, node: NodeApi, stale_s: float) -> None:
        self._node = node
        self._stale_s = stale_s

    def describe(self) -> list[Metric]:
        """Describe nothing, so that registering the collector cannot call `collect` while the node is starting."""
        return []

    def collect(self) -> Iterator[Metric]:
        now_ms = wall_clock_ms()
        view = self._node.view()
        yield from _node_metrics(view)
        yield from _worker_metrics(view.workers)
        yield from _lane_metrics(self._node.lanes(with_reasons=False), now_ms, self._stale_s)
        yield from _queue_metrics(self._node.queues(), now_ms, self._stale_s)
        yield from _run_metrics(self._node.runs(after_ms=now_ms))  # only the totals, without any past periods


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(name, text, value=value)


def _labelled(name: str, text: str, labels: str, rows: Iterable[Row], kind: Any = GaugeMetricFamily) -> Metric:
    """Return a metric with one sample per row. `labels` has the names of its labels, separated by spaces."""
    family: Metric = kind(name, text, labels=labels.split())
    for *values, value in rows:
        kind.add_metric(family, values, value)
    return family


def _node_metrics(node: NodeView) -> Iterator[Metric]:
    counters = node.counters
    yield InfoMetricFamily(
        "quorate_node", "Name and version of this node.", value={"name": node.name, "version": node.version}
    )
    yield _gauge("quorate_node_ready", "1 if this node accepts and runs tasks.", node.ready)
    yield _gauge("quorate_ledger_is_leader", "1 if this node is the Raft leader.", node.is_leader)
    yield _gauge("quorate_ledger_has_leader", "1 if this node knows the current Raft leader.", node.leader is not None)
    yield _gauge("quorate_ledger_term", "Raft term, which increases with each election.", node.term)
    yield _gauge(
        "quorate_ledger_entries", "Raft log entries not yet compacted into a snapshot.", counters["ledger_entries"]
    )
    yield _gauge("quorate_ledger_executed_tasks", f"Finished tasks. {CLUSTER}", node.executed)
    flush = SummaryMetricFamily("quorate_ledger_flush_seconds", "Time spent flushing the ledger to disk.")
    flush.add_metric([], counters["ledger_flushes"], counters["ledger_flush_us"] / 1_000_000)
    yield flush
    yield _gauge("quorate_members", "Members of the Raft group, as known to this node.", len(node.peers) + 1)
    yield _gauge("quorate_members_connected", "Members connected to this node, including itself.", _connected(node))
    yield _gauge(
        "quorate_tasks_in_doubt", f"Tasks in doubt, which an operator must resolve. {CLUSTER}", counters["in_doubt"]
    )
    yield _gauge(
        "quorate_dead_open_tasks", f"Dead tasks not yet retried or discarded. {CLUSTER}", counters["dead_open"]
    )
    yield _gauge("quorate_aliases", f"Aliases and Celery IDs in the ledger. {CLUSTER}", counters["aliases"])
    yield CounterMetricFamily(
        "quorate_double_effects",
        f"Runs that may have duplicated an effect. {CLUSTER}",
        value=counters["double_effects"],
    )
    for counter, (name, text) in DISPATCH_COUNTERS.items():
        yield CounterMetricFamily(name, text, value=counters.get(counter, 0))
    yield _gauge("quorate_index_bytes", "Estimated size of the index of queued tasks.", counters.get("index_bytes", 0))
    yield _gauge(
        "quorate_body_cache_bytes",
        "Estimated size of the cached arguments, which --cache-mb limits.",
        counters.get("cached_bytes", 0),
    )
    problems = [
        (one.about.lower(), one.action, one.reason, "error" if one.is_wrong else "warning", 1) for one in node.problems
    ]
    text = "1 for each lasting problem that this node has with Kafka, its disk or a peer."
    yield _labelled("quorate_problem", text, "about action reason level", problems)
    if node.certificate_ends is not None:
        end = datetime.fromisoformat(node.certificate_ends).timestamp()
        yield _gauge(
            "quorate_certificate_expiry_timestamp_seconds",
            "Earliest expiry of this node's certificate and its CA.",
            end,
        )


def _connected(node: NodeView) -> int:
    return 1 + sum(peer.connected for peer in node.peers)


def _worker_metrics(workers: Sequence[WorkerView]) -> Iterator[Metric]:
    """Report only the node's own workers, whose number is bounded. Workers with the same name are added up."""

    def by_worker(name: str, text: str, value: Callable[[WorkerView], int], kind: Any = GaugeMetricFamily) -> Metric:
        sums: Counter[str] = Counter()
        for worker in workers:
            sums[worker.name] += value(worker)
        return _labelled(name, text, "worker", sums.items(), kind)

    yield by_worker("quorate_worker_ready", "1 if this worker takes tasks and can run them.", lambda one: one.ready)
    yield by_worker("quorate_worker_slots", "Task slots of the worker's largest lane.", lambda one: one.slots)
    yield by_worker("quorate_worker_running_tasks", "Tasks running on the worker.", lambda one: one.running)
    since = "on the worker since it connected to this node."
    yield by_worker(
        "quorate_worker_tasks_done", f"Runs that succeeded {since}", attrgetter("done"), CounterMetricFamily
    )
    yield by_worker(
        "quorate_worker_tasks_failed", f"Runs that failed {since}", attrgetter("failed"), CounterMetricFamily
    )


def _lane_metrics(view: LanesView, now_ms: int, stale_s: float) -> Iterator[Metric]:
    def by_lane(name: str, text: str, value: Callable[[str], float], lanes: Sequence[str] = LANES) -> Metric:
        return _labelled(name, text, "lane", [(lane, value(lane)) for lane in lanes])

    lanes, backlog = {lane.lane: lane for lane in view.lanes}, {entry.lane: entry for entry in view.backlog}
    yield by_lane(
        "quorate_lane_waiting_tasks", "Queued tasks in this node's partitions.", lambda lane: lanes[lane].waiting
    )
    yield by_lane("quorate_lane_running_tasks", "Tasks running on this node.", lambda lane: lanes[lane].running)
    started, text = [(name, lanes[name].started) for name in LANES], "Tasks that this node sent to workers."
    yield _labelled("quorate_lane_started_tasks", text, "lane", started, CounterMetricFamily)
    yield by_lane("quorate_lane_slots", "Tasks that may run concurrently on this node.", lambda lane: lanes[lane].slots)
    yield by_lane(
        "quorate_lane_oldest_waiting_seconds",
        "Age of the oldest queued task that this node has read; 0 if there is none.",
        lambda lane: _age_s(lanes[lane].waits_since_ms, now_ms),
    )
    yield by_lane("quorate_lane_paused", f"1 if the lane is paused. {CLUSTER}", lambda lane: backlog[lane].paused)
    if now_ms - view.backlog_ms < stale_s * 1000:
        yield by_lane(
            "quorate_kafka_lag_tasks",
            "Unfinished tasks in Kafka, including running ones. This is not Kafka's consumer lag. The label `lane` has "
            "two more values: `delayed`, and `parked` for tasks that are paused, in doubt, claimed by another session "
            "or without a handler. A delayed task that is cancelled or run early leaves the count within seconds, or "
            "within about a minute if there are tens of thousands. The leader looks for such tasks only among 100,000 "
            "delayed records, so a larger count can be too high. While a partition has no owner, the counts can be too "
            f"high for up to a minute. {CLUSTER}",
            lambda lane: backlog[lane].tasks,
            tuple(backlog),
        )
        yield _gauge(
            "quorate_work_left_seconds",
            "Estimated time for one worker to finish the tasks of all handlers. A delayed or paused task counts as "
            f"1 ms, so the value is 0 only when no task is left. {CLUSTER}",
            sum(entry.work_s for entry in view.backlog),
        )
    workers = sorted(Counter(runner.form for runner in view.runners).items())
    memory = [(form, sum(runner.rss_bytes for runner in view.runners if runner.form == form)) for form, _ in workers]
    text = "Worker processes of this node, by how they run tasks: `process`, `threads` or `loop`."
    yield _labelled("quorate_workers", text, "form", workers)
    yield _labelled("quorate_workers_memory_bytes", "Resident memory of the worker processes.", "form", memory)


def _queue_metrics(view: QueuesView, now_ms: int, stale_s: float) -> Iterator[Metric]:
    if now_ms - view.counted_ms >= stale_s * 1000:
        return
    queues = sorted(view.queues, key=lambda queue: queue.waiting + queue.running, reverse=True)[:QUEUES_MAX]

    def by_handler(name: str, text: str, value: Callable[[QueueView], float]) -> Metric:
        return _labelled(name, f"{text} {CLUSTER}", "handler", [(queue.handler, value(queue)) for queue in queues])

    yield by_handler("quorate_queue_waiting_tasks", "Tasks that are due and not running.", lambda queue: queue.waiting)
    yield by_handler("quorate_queue_running_tasks", "Tasks that are running.", lambda queue: queue.running)
    yield by_handler(
        "quorate_queue_oldest_waiting_seconds",
        "Age of the oldest waiting task; 0 if there is none.",
        lambda queue: _age_s(queue.since_ms, now_ms),
    )
    yield by_handler(
        "quorate_queue_work_left_seconds",
        "Estimated time for one worker to finish the tasks that are neither delayed nor paused, for autoscalers.",
        lambda queue: queue.work_s,
    )
    blocked = [(queue.handler, queue.reason, *filter(None, [queue.limit]), 1) for queue in queues if queue.reason]
    text = (
        "1 while the reason holds back waiting tasks, and otherwise absent. If the reason is a limit that operators can "
        f"set, the label `limit` names it. See docs/reference/wait-reasons.md. {CLUSTER}"
    )
    yield _labelled("quorate_queue_blocked", text, "handler reason limit", blocked)


def _age_s(since_ms: int, now_ms: int) -> float:
    return max(0, now_ms - since_ms) / 1000 if since_ms else 0.0


def _run_metrics(view: RunsView) -> Iterator[Metric]:
    for counter, text in HANDLER_COUNTERS.items():
        rows = [(one.handler, getattr(one, counter)) for one in view.handlers]
        yield _labelled(f"quorate_tasks_{counter}", text, "handler", rows, CounterMetricFamily)
    runs = HistogramMetricFamily(
        "quorate_run_duration_seconds",
        "Duration of runs, which is sampled when there are many short ones.",
        labels=["handler"],
    )
    waits = HistogramMetricFamily(
        "quorate_start_latency_seconds",
        "Time from when a task was stored, or became due, until it was sent to a worker.",
        labels=["handler"],
    )
    for handler in view.handlers:
        _add_histogram(runs, handler, handler.run_counts, handler.run_sum_s)
        _add_histogram(waits, handler, handler.wait_counts, handler.wait_sum_s)
    yield runs
    yield waits


def _add_histogram(
    family: HistogramMetricFamily, handler_runs: HandlerRunsView, counts: Sequence[int], sum_s: float
) -> None:
    """Add one handler's histogram, converting its counts per bucket to Prometheus's cumulative counts."""
    buckets = list(zip((*map(str, EDGES_S), "+Inf"), accumulate(counts), strict=True))
    family.add_metric([handler_runs.handler], buckets, sum_s)
