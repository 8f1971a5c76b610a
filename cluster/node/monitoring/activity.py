"""Computes the cluster's current rates and totals from two consecutive samples of its nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from quorate.cluster.node.monitoring.health import health
from quorate.cluster.values.views import BacklogView, LanesView, NodeView, RunView


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSample:
    """One sample of the cluster. `at_s` is monotonic time, and `runs` are the recently ended runs, newest first.

    `lanes` has one view per node, with that node's runners and the backlog of each lane.
    """

    at_s: float
    nodes: Sequence[NodeView]
    lanes: Sequence[LanesView]
    runs: Sequence[RunView]


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeActivity:
    """One node's activity. `ended_per_s` counts the tasks that it finished, and `state` is "ready" or "not ready"."""

    name: str
    state: str
    is_leader: bool
    ended_per_s: float
    running: int
    slots: int
    queued: int
    processes: int
    memory_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Activity:
    """The cluster's activity.

    `failed_per_s` counts retried runs and dead tasks. `needs` is the health summary, including anything that needs an
    operator.
    """

    ended_per_s: float
    failed_per_s: float
    nodes: tuple[NodeActivity, ...]
    backlog: tuple[BacklogView, ...]
    needs: tuple[str, ...]
    runs: tuple[RunView, ...]


def activity(before: ClusterSample, now: ClusterSample) -> Activity:
    """Return the activity between two samples. A counter that was reset by a restart gives a rate of 0."""
    elapsed_s = max(now.at_s - before.at_s, 1e-3)
    counters_before = {node.name: node.counters for node in before.nodes}
    lanes = {view.node: view for view in now.lanes}

    def rate(node: NodeView, *names: str) -> float:
        then: Mapping[str, int] = counters_before.get(node.name, node.counters)
        return sum(max(0, node.counters.get(name, 0) - then.get(name, 0)) for name in names) / elapsed_s

    nodes = []
    for node in now.nodes:
        runners = lanes[node.name].runners if node.name in lanes else ()
        nodes.append(
            NodeActivity(
                name=node.name,
                state="ready" if node.ready else "not ready",
                is_leader=node.is_leader,
                ended_per_s=rate(node, "done", "dead", "cancelled", "expired", "abandoned"),
                running=sum(lane.running for lane in node.lanes),
                slots=sum(lane.slots for lane in node.lanes),
                queued=sum(lane.queued for lane in node.lanes),
                processes=len(runners),
                memory_bytes=sum(one.rss_bytes for one in runners),
            )
        )
    return Activity(
        ended_per_s=sum(one.ended_per_s for one in nodes),
        failed_per_s=sum(rate(node, "retried", "dead") for node in now.nodes),
        nodes=tuple(nodes),
        backlog=now.lanes[0].backlog if now.lanes else (),  # every node reports the cluster-wide backlog
        needs=health(now.nodes).sentences,
        runs=tuple(now.runs),
    )
