"""Combines the nodes' responses into JSON data for the live parts of the web UI.

A *lane* is one of four classes of tasks with similar cost, and a *label* is the lane that a node has measured for a
handler. A *source* is a place from which handlers are loaded, such as a module or a plugin.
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
from quorate.executor.histogram import Histogram

Json = dict[str, Any]
LONGEST_MAX = 20  # longest-running tasks that are shown
REASONS_MAX = 100  # scheduling decisions that are shown


def cluster(nodes: Sequence[NodeResponse[NodeView]], backlog: Sequence[BacklogView]) -> Json:
    """Return the members and the backlog. A round-trip time is None if that peer is disconnected or unmeasured."""
    return {
        "members": [_member(response) for response in nodes],
        "backlog": [asdict(entry) for entry in backlog],
        "executed": max((response.value.executed for response in nodes if response.value is not None), default=0),
    }


def _member(response: NodeResponse[NodeView]) -> Json:
    identity: Json = {"name": response.name, "peer": response.peer, "why": response.why}
    node = response.value
    if node is None:
        return identity
    return identity | {
        "api": node.api,
        "version": node.version,
        "pid": node.pid,
        "ready": node.ready,
        "drain": node.drain,
        "is_leader": node.is_leader,
        "term": node.term,
        "workers": len(node.worker_pids),
        "running": sum(lane.running for lane in node.lanes),
        "certificate_ends": node.certificate_ends,
        "trips": {peer.peer: peer.round_trip_ms if peer.connected else None for peer in node.peers},
    }


def history(runs: Iterable[RunsView]) -> Json:
    """Return the last hour's statistics across all nodes, with one column per metric."""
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
        "run_p50_s": [sums["runs"].quantile_s(0.5) for _, sums in rows],
        "run_p95_s": [sums["runs"].quantile_s(0.95) for _, sums in rows],
        "wait_p50_s": [sums["waits"].quantile_s(0.5) for _, sums in rows],
        "wait_p95_s": [sums["waits"].quantile_s(0.95) for _, sums in rows],
    }


def lanes(views: Sequence[NodeResponse[LanesView]]) -> Json:
    """Return the load of each lane, the longest-running tasks, the workers and recent scheduling decisions.

    "beside" is the backlog outside the lanes, such as delayed tasks. "away" lists the nodes that did not respond.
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
            ({**asdict(task), "node": view.node} for view in available for task in view.longest),
            key=lambda one: one["running_s"],
            reverse=True,
        )[:LONGEST_MAX],
        "workers": [row for view in available for row in _workers(view)],
        "reasons": reasons[:REASONS_MAX],
        "away": [{"name": response.name, "why": response.why} for response in views if response.value is None],
    }


def _workers(view: LanesView) -> list[Json]:
    """Group a node's workers by type and state, because there may be hundreds."""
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
    parts = [(view.node, part) for view in views for part in view.lanes if part.lane == lane]
    return {
        "lane": lane,
        "paused": backlog is not None and backlog.paused,
        "work_s": 0.0 if backlog is None else backlog.seconds,
        "waiting": sum(part.waiting for _, part in parts),
        "running": sum(part.running for _, part in parts),
        "slots": sum(part.slots for _, part in parts),
        "since_ms": min((part.waits_since_ms for _, part in parts if part.waits_since_ms), default=0),
        "nodes": [{"node": node, **asdict(part)} for node, part in parts],
    }


def handlers(
    runs: Iterable[RunsView],
    labels: Sequence[LabelView],
    sources: Sequence[HandlersView],
    limits: LimitsView,
    names: Mapping[str, str],
) -> Json:
    """Return each handler's statistics, labels and limit, and the sources. `names` maps addresses to node names."""
    parts: dict[str, list[HandlerRunsView]] = {}
    for view in runs:
        for handler_runs in view.handlers:
            parts.setdefault(handler_runs.handler, []).append(handler_runs)
    declared = {name for view in sources for source in view.sources for name in source.handlers}
    learned: dict[str, list[Json]] = {}
    for label in labels:
        learned.setdefault(label.handler, []).append({**asdict(label), "node": names.get(label.node, label.node)})
    paused = {
        change.subject.removeprefix("handler:") for change in limits.paused if change.subject.startswith("handler:")
    }
    concurrency_limits = {change.subject.removeprefix("handler:"): change.value for change in limits.numbers}
    return {
        "handlers": [
            {
                **_sums(parts.get(name, ())),
                "handler": name,
                "is_there": name in declared,
                "paused": name in paused,
                "limit": concurrency_limits.get(name),
                "labels": learned.get(name, ()),
            }
            for name in sorted(declared | parts.keys())
        ],
        # Tasks without a handler, and renames, are cluster-wide, so any node's report will do.
        "waiting": [asdict(one) for one in (sources[0].waiting if sources else ())],
        "renames": [asdict(one) for one in (sources[0].renames if sources else ())],
        "sources": _sources(sources),
    }


def _sources(views: Sequence[HandlersView]) -> list[Json]:
    """Group identical sources across nodes, which usually all have the same ones."""
    groups: dict[tuple[str, str, str, str], list[str]] = {}
    for view in views:
        for source in view.sources:
            groups.setdefault((source.name, source.version, source.state, source.why), []).append(view.node)
    return [
        {"name": name, "version": version, "state": state, "why": why, "nodes": nodes}
        for (name, version, state, why), nodes in sorted(groups.items())
    ]


def _sums(parts: Sequence[HandlerRunsView]) -> Json:
    """Add up one handler's counters and histograms from all nodes."""
    runs, waits = Histogram(), Histogram()
    for part in parts:
        runs.include(Histogram(part.run_counts, part.run_sum_s))
        waits.include(Histogram(part.wait_counts, part.wait_sum_s))
    counted = ("submitted", "started", "done", "failed", "retried", "dead")
    return {
        **{name: sum(getattr(part, name) for part in parts) for name in counted},
        "run_counts": runs.counts,
        "run_p50_s": runs.quantile_s(0.5),
        "run_p95_s": runs.quantile_s(0.95),
        "wait_p50_s": waits.quantile_s(0.5),
        "wait_p95_s": waits.quantile_s(0.95),
    }
