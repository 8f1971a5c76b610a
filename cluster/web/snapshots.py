"""Merges the reports of the individual nodes into the cluster-wide JSON that the web UI displays.

Each public function builds the data of one live section of the page, and is named after that section. Its arguments are
*views*: the dataclasses that nodes return from status calls. A `NodeResponse` wraps one node's view. If that node did
not respond, its `value` is None and `why` has the reason.

A percentile, such as "run_p95", is the index of a histogram bucket, because the nodes know no more than that.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from quorate.cluster.values.log.topics import LANES
from quorate.cluster.values.views import (
    BacklogView,
    HandlerRunsView,
    HandlersView,
    LabelView,
    LanesView,
    LimitsView,
    NodeView,
    RunnerView,
    RunsView,
)
from quorate.cluster.web.node_calls import NodeResponse
from quorate.executor import Kind
from quorate.executor.internal_api import Histogram

Json = dict[str, Any]
MEMBER_FIELDS = ("api", "version", "pid", "ready", "drain", "is_leader", "term", "certificate_ends")
HANDLER_LIMITS = ("handler", "total", "tenant", "rate")  # the kinds of limit whose subject names a handler
LONGEST_MAX = 20  # longest-running tasks that are shown
REASONS_MAX = 100  # scheduling decisions that are shown


def cluster(nodes: Sequence[NodeResponse[NodeView]], backlog: Sequence[BacklogView]) -> Json:
    """Return the members and the backlog. A round-trip time is None if that peer is disconnected or unmeasured."""
    return {
        "members": [_member(response) for response in nodes],
        "backlog": [asdict(entry) for entry in backlog],
        "lost_workers": [
            {**asdict(worker), "node": response.name}
            for response in nodes
            if response.value is not None
            for worker in response.value.lost_workers
        ],
        # Each node reports the count for the whole cluster, so the highest is the most recent.
        "executed": max((response.value.executed for response in nodes if response.value is not None), default=0),
    }


def _member(response: NodeResponse[NodeView]) -> Json:
    identity: Json = {"name": response.name, "peer": response.peer, "why": response.why}
    node = response.value
    if node is None:
        return identity
    return identity | {
        **{name: getattr(node, name) for name in MEMBER_FIELDS},
        "workers": len(node.worker_pids),
        "running": sum(lane.running for lane in node.lanes),
        "trips": {peer.peer: peer.round_trip_ms if peer.connected else None for peer in node.peers},
    }


def history(runs: Iterable[RunsView]) -> Json:
    """Return the last hour's run statistics, summed over all nodes. Each list has one element per 20-second period."""
    periods: dict[int, Json] = {}
    for view in runs:
        for period in view.periods:
            sums = periods.setdefault(
                period.begin_ms, {"done": 0, "failed": 0, "runs": Histogram(), "waits": Histogram()}
            )
            sums["done"] += period.done
            sums["failed"] += period.failed
            sums["runs"].include(Histogram(period.run_counts))
            sums["waits"].include(Histogram(period.wait_counts))
    rows = sorted(periods.items())[:-1]  # the last period is still in progress
    return {
        "begin_ms": [begin_ms for begin_ms, _ in rows],
        "done": [sums["done"] for _, sums in rows],
        "failed": [sums["failed"] for _, sums in rows],
        "run_p50": [sums["runs"].quantile_bucket(0.5) for _, sums in rows],
        "run_p95": [sums["runs"].quantile_bucket(0.95) for _, sums in rows],
        "wait_p50": [sums["waits"].quantile_bucket(0.5) for _, sums in rows],
        "wait_p95": [sums["waits"].quantile_bucket(0.95) for _, sums in rows],
    }


def lanes(views: Sequence[NodeResponse[LanesView]]) -> Json:
    """Return the load of each lane, the longest-running tasks, the workers and recent scheduling decisions.

    In the result, "reasons" has the scheduling decisions, and "beside" the backlog outside the lanes, such as delayed
    tasks. "away" lists the nodes that did not respond.
    """
    available = [response.value for response in views if response.value is not None]
    # Every node reports the cluster's backlog, so use the most recent report.
    newest = max(available, key=lambda view: view.backlog_ms, default=None)
    backlog = {one.lane: one for one in (() if newest is None else newest.backlog)}
    reasons = sorted(
        ({**asdict(reason), "node": view.node} for view in available for reason in view.reasons),
        key=lambda reason: reason["at_ms"],
        reverse=True,
    )
    return {
        "lanes": [_lane(lane, available, backlog.get(lane)) for lane in LANES],
        "beside": [asdict(one) for lane, one in backlog.items() if lane not in LANES],
        "longest": sorted(
            ({**asdict(task), "key": str(task.key), "node": view.node} for view in available for task in view.longest),
            key=lambda one: one["running_s"],
            reverse=True,
        )[:LONGEST_MAX],
        "workers": [row for view in available for row in _workers(view)],
        "reasons": reasons[:REASONS_MAX],
        "away": [{"name": response.name, "why": response.why} for response in views if response.value is None],
    }


def _workers(view: LanesView) -> list[Json]:
    """Group a node's worker processes (`runners`) by type and state, because there may be hundreds.

    `form` is how a worker runs tasks: "process", "io-process", "threads" or "loop". `is_long` says whether it runs
    long tasks.
    """
    groups: dict[tuple[str, bool, str], list[RunnerView]] = {}
    for runner in view.runners:
        groups.setdefault((runner.form, runner.is_long, runner.state), []).append(runner)
    return [
        {
            "node": view.node,
            "form": form,
            "is_long": is_long,
            "state": state,
            "count": len(runners),
            "running": sum(runner.running for runner in runners),
            "slots": sum(runner.slots for runner in runners),
            "rss_bytes": sum(runner.rss_bytes for runner in runners),
        }
        for (form, is_long, state), runners in sorted(groups.items())
    ]


def _lane(lane: str, views: Sequence[LanesView], backlog: BacklogView | None) -> Json:
    """Sum one lane's load across the nodes."""
    node_loads = [(view.node, load) for view in views for load in view.lanes if load.lane == lane]
    return {
        "lane": lane,
        "paused": backlog is not None and backlog.paused,
        "waiting": sum(load.waiting for _, load in node_loads),
        "running": sum(load.running for _, load in node_loads),
        "slots": sum(load.slots for _, load in node_loads),
        "since_ms": min((load.waits_since_ms for _, load in node_loads if load.waits_since_ms), default=0),
        "nodes": [{"node": node, **asdict(load)} for node, load in node_loads],
    }


def handlers(
    runs: Iterable[RunsView],
    labels: Sequence[LabelView],
    sources: Sequence[HandlersView],
    limits: LimitsView,
    node_names: Mapping[str, str],
) -> Json:
    """Return the statistics and settings of each handler, and where the handlers were loaded from.

    Args:
        runs: Each node's counters per handler.
        labels: The lane that each node has assigned to a handler after measuring it.
        sources: Each node's list of the modules and plugins from which it loads handlers.
        limits: The limits and pauses in effect. The `subject` of one that applies to a handler is "handler:NAME".
        node_names: The name of each node, by address.
    """
    runs_by_handler: dict[str, list[HandlerRunsView]] = {}
    for view in runs:
        for handler_runs in view.handlers:
            runs_by_handler.setdefault(handler_runs.handler, []).append(handler_runs)
    declared = {name for view in sources for source in view.sources for name in source.handlers}
    labels_by_handler: dict[str, list[Json]] = {}
    for label in labels:
        labels_by_handler.setdefault(label.handler, []).append(
            {**asdict(label), "node": node_names.get(label.node, label.node)}
        )
    paused = {
        change.subject.removeprefix("handler:") for change in limits.paused if change.subject.startswith("handler:")
    }
    values = {change.subject: change.value for change in limits.numbers}
    dead = next((view.dead for view in sources if view.is_dead_counted), None)
    return {
        "handlers": [
            {
                **_handler_totals(runs_by_handler.get(name, ())),
                "handler": name,
                "is_there": name in declared,  # whether any node has the handler
                "paused": name in paused,
                "limits": {kind: values.get(f"{kind}:{name}") for kind in HANDLER_LIMITS},
                "named_limits": [f"{one.description} ({one.subject})" for one in limits.named if name in one.handlers],
                "dead": None if dead is None else dead.get(name, 0),  # in the dead-letter queue now
                "labels": labels_by_handler.get(name, ()),
            }
            for name in sorted({*declared, *runs_by_handler, *(dead or ())})
        ],
        # "waiting" lists the queued tasks whose handler no node has. Like the renames of handlers, it is cluster-wide,
        # so any node's report will do.
        "waiting": [asdict(one) for one in (sources[0].waiting if sources else ())],
        "renames": [asdict(one) for one in (sources[0].renames if sources else ())],
        "sources": _sources(sources),
    }


def _sources(views: Sequence[HandlersView]) -> list[Json]:
    """Group identical sources across nodes, which usually all have the same ones."""
    groups: dict[tuple[str, str, str, str, str], list[str]] = {}
    for view in views:
        for source in view.sources:
            groups.setdefault((source.name, source.kind, source.version, source.state, source.why), []).append(
                view.node
            )
    return [
        {
            "name": name,
            "version": version,
            "state": state,
            "why": why,
            "nodes": [] if kind == Kind.REMOTE else nodes,  # every node lists the sources of all workers
            "is_reloadable": kind != Kind.REMOTE and state not in ("disabled", "refused"),
        }
        for (name, kind, version, state, why), nodes in sorted(groups.items())
    ]


def _handler_totals(node_reports: Sequence[HandlerRunsView]) -> Json:
    """Add up one handler's counters and histograms from all nodes."""
    runs, waits = Histogram(), Histogram()
    for report in node_reports:
        runs.include(Histogram(report.run_counts, report.run_sum_s))
        waits.include(Histogram(report.wait_counts, report.wait_sum_s))
    counted = ("submitted", "started", "done", "failed", "retried")
    return {
        **{name: sum(getattr(report, name) for report in node_reports) for name in counted},
        "run_counts": runs.counts,
        "run_p50": runs.quantile_bucket(0.5),
        "run_p95": runs.quantile_bucket(0.95),
        "wait_p50": waits.quantile_bucket(0.5),
        "wait_p95": waits.quantile_bucket(0.95),
    }
