"""Adds a node's workers to the status that it sends to the other nodes."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace

from quorate.cluster.node.load.backlog_counts import LaneLoad
from quorate.cluster.node.load.work_left import RunTotals
from quorate.cluster.node.members.node_news import NodeNews, WorkerNews
from quorate.cluster.node.workers.connected_worker import SILENT_BEATS, ConnectedWorker
from quorate.cluster.values.log.reasons import Reach, Reason, Waiting, deciding
from quorate.cluster.values.views import WorkerState

ADJUSTMENTS_MAX = 10  # of one worker


def with_workers(news: NodeNews, workers: Sequence[ConnectedWorker]) -> NodeNews:
    """Return the node's own status with the figures of its connected workers added."""
    if not (workers := [worker for worker in workers if worker.is_connected]):
        return news
    finished = Counter({name: each.finished for name, each in news.runs.items()})
    total_s = defaultdict(float, {name: mean_s * finished[name] for name, mean_s in news.run_s.items()})
    running, ages_s = (
        Counter(news.running),
        defaultdict(float, {name: each.running_s for name, each in news.runs.items()}),
    )
    for worker in workers:
        for name, (count, mean_s) in worker.load.measured.items():
            finished[name] += count
            total_s[name] += count * mean_s
        for name, (count, age_s) in worker.load.status.running.items():
            running[name] += count
            ages_s[name] += age_s
    taking = [worker for worker in workers if worker.is_taking]
    return replace(
        news,
        lanes=_lanes(news, taking),
        run_s={name: total / finished[name] for name, total in total_s.items() if total},
        runs={name: RunTotals(finished[name], round(ages_s[name], 3)) for name in {**running, **finished, **ages_s}},
        running=+running,
        index=replace(news.index, reasons=_reasons(news.index.reasons, taking)),
        workers=news_of(workers),
    )


def news_of(workers: Sequence[ConnectedWorker]) -> list[WorkerNews]:
    """Describe the connected workers. One that has not yet sent its first status is left out."""
    return [_described(worker) for worker in workers if worker.is_connected and worker.load.has_reported]


def _described(worker: ConnectedWorker) -> WorkerNews:
    status, (state, why_not_ready) = worker.load.status, _state(worker)
    return WorkerNews(
        name=worker.name,
        session=worker.registration.session,
        manifest=worker.manifest.digest.hex(),
        version=worker.version,
        since_ms=worker.since_ms,
        why_not_ready=why_not_ready,
        slots=max((lane.slots for lane in status.lanes.values()), default=0),
        running=sum(count for count, _ in status.running.values()),
        done=worker.load.done,
        failed=worker.load.failed,
        state=state.value,
        adjustments=tuple(sorted(status.adjustments.items())[:ADJUSTMENTS_MAX]),
    )


def _state(worker: ConnectedWorker) -> tuple[WorkerState, str]:
    """Return a connected worker's state, and why it is not ready."""
    if worker.flow.is_drained:
        return WorkerState.DISABLED, "its handlers are disabled"
    if worker.is_leaving:
        return WorkerState.STOPPING, "it is stopping"
    if worker.is_silent:
        return WorkerState.NOT_READY, f"its host has missed its last {SILENT_BEATS} heartbeats"
    why = worker.load.status.why_not_ready
    return WorkerState.NOT_READY if why else WorkerState.READY, why


def _lanes(news: NodeNews, workers: Sequence[ConnectedWorker]) -> dict[str, LaneLoad]:
    """Add up the slots of each lane. Its mean run time is weighted by the slots that have measured one."""
    rows = [(lane, each.slots, each.mean_s) for lane, each in news.lanes.items()]
    rows += (
        (lane.value, one.slots, one.mean_s) for worker in workers for lane, one in worker.load.status.lanes.items()
    )
    slots, weights, totals_s = Counter[str](), Counter[str](), defaultdict[str, float](float)
    for lane, count, mean_s in rows:
        slots[lane] += count
        weights[lane] += max(1, count) * (mean_s > 0)
        totals_s[lane] += max(1, count) * mean_s
    return {lane: LaneLoad(slots=count, mean_s=totals_s[lane] / (weights[lane] or 1)) for lane, count in slots.items()}


def _reasons(own: Sequence[Waiting], workers: Sequence[ConnectedWorker]) -> tuple[Waiting, ...]:
    """Add the workers' reasons. They replace one that only says that the node itself cannot run the tasks."""
    rows = [row for worker in workers for row in worker.flow.feed.reasons]
    stops: dict[str, set[Reason]] = defaultdict(set)
    for handler, reason, tasks in rows:
        if not tasks:
            stops[handler].add(reason)
    kept = (row for row in own if row.tasks or row.handler not in stops or row.reason.cause.reach is not Reach.ABSENT)
    added = (Waiting(handler, one) for handler, each in stops.items() for one in deciding([one] for one in each))
    return (*kept, *(row for row in rows if row.tasks), *added)
