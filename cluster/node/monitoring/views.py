"""Builds the status reports ("views") that the API returns about this node and the cluster.

Each public method of `NodeViews` builds one report, mostly by copying figures from the ledger, the executor and the
index.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import fields, replace
from typing import Any, Protocol, TypeVar

from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.handlers.labels_table import routing_labels
from quorate.cluster.node.limits.drains import drained_nodes
from quorate.cluster.node.limits.limit_commands import Change, Kind
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.members.node_news import NodeNews, decode_news
from quorate.cluster.node.monitoring.machine import inspect_machine
from quorate.cluster.node.monitoring.worker_views import WorkerViews
from quorate.cluster.node.partitions.drain import Drain
from quorate.cluster.node.permits.named_view import named_limits
from quorate.cluster.node.recovery.identity import cluster_id
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.workers.sites import Sites
from quorate.cluster.values.log.topics import DELAYED, LANES, PARKED
from quorate.cluster.values.views import (
    BacklogView,
    ChangeView,
    LabelView,
    LanesView,
    LaneView,
    LimitsView,
    MachineView,
    MemberView,
    NamedLimitView,
    NodeView,
    PeerView,
    ProblemView,
    ReasonView,
    RunnerView,
    RunningView,
    SourceView,
)
from quorate.cluster.values.workers.protocol import Reply
from quorate.cluster.version import VERSION
from quorate.consensus import KeyService
from quorate.executor import ExecutorStatistics

RUNNING_MAX = 20  # running tasks that are listed individually
REASONS_MAX = 500  # scheduling decisions that are listed
# The run time that the backlog report assumes for a delayed or parked (for example, paused) task. It is not zero,
# because `BacklogView.work_s` must be above zero while there is any task.
IDLE_S = 0.001
LOSS_REPORTED_S = 7 * 86_400.0  # how long `quorate status` mentions a lost ledger
WITH_WORKERS_REASONS_MAX = 2000
BROKEN_STATES = ("failed", "refused")  # of handler sources, such as modules and plugins
View = TypeVar("View")


class Counted(Protocol):
    """A part that counts what it does."""

    @property
    def counters(self) -> Mapping[str, int]: ...


class NodeViews:
    """Builds the views.

    Args:
        context: The parts that the whole node shares.
        sites: Have the task counts and size of the index, and the figures of the workers.
        routes: Knows the cluster's backlog.
        counted: The parts whose counters are reported.
        drain: Tracks how far this node has been drained.
        problems: Returns the node's lasting problems with Kafka.
        gate: Has the description of a lost ledger that the current one replaced, if any.
    """

    def __init__(
        self,
        context: NodeContext,
        sites: Sites,
        routes: Routes,
        counted: Sequence[Counted],
        drain: Drain,
        problems: Callable[[], Sequence[ProblemView]],
        gate: KeyGate,
    ) -> None:
        self.workers = WorkerViews(context, sites.workers)
        self._context = context
        self._sites = sites
        self._flow = sites.flow
        self._routes = routes
        self._counted = counted
        self._drain = drain
        self._problems = problems
        self._gate = gate
        self._started_at = time.monotonic()

    def node(self) -> NodeView:
        """Describe this node: its readiness, Raft state, lanes, peers and counters."""
        ledger_stats = self._context.ledger.statistics()
        executor_stats = self._context.executor.statistics()
        peer_statuses = {peer: decode_news(status) for peer, (_, status) in self._context.ledger.peer_status().items()}
        settings = self._context.settings
        certificate_expiry = self._context.ledger.certificate_ends
        why_not_ready = self._context.why_not_ready()
        if not why_not_ready and not ledger_stats.ready:
            has_leader = ledger_stats.leader is not None
            why_not_ready = "it has no open ledger session" if has_leader else "it is not connected to a leader"
        sources = self._context.executor.sources()
        disconnected = [name for each in sources if each.is_disconnected for name in each.handlers]
        on_workers = self._sites.handlers_of_workers() if disconnected else ()
        peers = []
        for peer in ledger_stats.peers:
            status = peer_statuses.get(peer.address, NodeNews())  # blank if the peer has not broadcast its status
            peers.append(_view(PeerView, peer, name=status.name, api=status.api, peer=peer.address))
        return NodeView(
            name=settings.name,
            peer=settings.listen,
            api=settings.api,
            pid=os.getpid(),
            version=VERSION,
            ready=not why_not_ready,
            why_not_ready=why_not_ready,
            leader=ledger_stats.leader,
            is_leader=ledger_stats.is_leader,
            term=ledger_stats.term,
            session=ledger_stats.session,
            executed=ledger_stats.executed_count,
            high_water=ledger_stats.high_water,
            state_hash=ledger_stats.state_hash,
            kafka=settings.kafka,
            worker_pids=executor_stats.workers,
            handlers=tuple(sorted(self._sites.handlers())),
            lanes=self._lanes(executor_stats),
            peers=tuple(peers),
            counters={
                **{name: count for part in self._counted for name, count in part.counters.items()},
                "uptime_s": int(time.monotonic() - self._started_at),
                "index_bytes": self._flow.summary.index_bytes,
                "cached_bytes": self._flow.summary.cached_bytes,
                "in_doubt": ledger_stats.in_doubt_count,
                "double_effects": ledger_stats.double_effect_count,
                "ledger_entries": ledger_stats.log_length,
                "ledger_flushes": ledger_stats.flush_count,
                "ledger_flush_us": int(ledger_stats.flush_s * 1_000_000),
            },
            certificate_ends=None if certificate_expiry is None else certificate_expiry.isoformat(),
            drain=self._drain.state.value,
            ledger_lost_ms=self._recent_loss_ms(),
            problems=(*_ledger_problems(self._context.ledger), *self._problems()),
            start_errors=tuple(f"{each.source.name}: {error}" for each in sources for error in each.start_errors),
            disconnected_handlers=tuple(name for name in disconnected if name not in on_workers),
            workers=tuple(self.workers.hosted()),
            lost_workers=self._sites.workers.lost(),
            cluster_id=cluster_id(self._context.ledger),
        )

    def _recent_loss_ms(self) -> int:
        """Return when a lost ledger was replaced, or 0 unless that was within `LOSS_REPORTED_S`."""
        loss = self._gate.loss
        return loss.at_ms if loss is not None and time.time() - loss.at_ms / 1000 < LOSS_REPORTED_S else 0

    def machine(self, sources: Sequence[SourceView], *, timeout_s: float) -> MachineView:
        """Inspect this node's machine. `sources` are its handler sources."""
        adjustments = dict(self._context.executor.statistics().adjustments)
        machine = inspect_machine(
            self._context.settings,
            nodes=len(self._context.ledger.members()),
            certificate_ends=self._context.ledger.certificate_ends,
            sources=[f"{one.name} ({one.state}): {one.why}" for one in sources if one.state in BROKEN_STATES],
            timeout_s=timeout_s,
            is_running=True,
        )
        return replace(machine, adjustments=adjustments)

    def members(self) -> list[MemberView]:
        """List the nodes that vote in Raft, and the connected non-voting nodes."""
        ledger_stats = self._context.ledger.statistics()
        voters = ledger_stats.members
        drained = drained_nodes(self._context.limits.state())
        # The ledger still lists a removed node for a few seconds, so show non-voting nodes only while connected.
        connected = self._context.ledger.linked() | {ledger_stats.node}
        return [
            MemberView(
                node=node,
                is_leader=node == ledger_stats.leader,
                connected=node in connected,
                without_vote=node not in voters,
                drained=node in drained,
            )
            for node in self._context.ledger.nodes()
            if node in voters or node in connected
        ]

    def lanes(self, *, with_reasons: bool) -> LanesView:
        """Describe this node's lanes and the cluster's backlog. `with_reasons` adds recent scheduling decisions."""
        executor_stats = self._context.executor.statistics()
        paused = self._context.limits.state().paused_names(Kind.LANE)
        backlogs = [(lane, self._routes.backlog(lane)) for lane in (*LANES, DELAYED, PARKED)]
        of_workers = self._sites.runners_of_workers(REASONS_MAX if with_reasons else 0)
        runners = {"": executor_stats.runners} | {name: reply.runners for name, reply in of_workers.items()}
        return LanesView(
            node=self._context.settings.name,
            lanes=self._lanes(executor_stats),
            runners=tuple(
                _view(RunnerView, one, form=one.form.value, worker=name) for name in runners for one in runners[name]
            ),
            backlog=tuple(
                BacklogView(
                    lane=lane,
                    tasks=backlog.records,
                    seconds=backlog.seconds,
                    paused=lane in paused,
                    work_s=backlog.records * (IDLE_S if lane in (DELAYED, PARKED) else backlog.mean_s),
                )
                for lane, backlog in backlogs
            ),
            reasons=self._reasons(of_workers) if with_reasons else (),
            longest=tuple(
                _view(RunningView, one, lane=one.lane.value, worker="" if site is self._sites.own else site.name)
                for site, one in self._sites.longest(RUNNING_MAX)
            ),
            backlog_ms=self._routes.cluster_backlog().complete_ms,
        )

    def labels(self) -> list[LabelView]:
        """List every node's labels.

        Each node measures its own labels. Nodes can disagree, so `LabelView.routes` says whether the cluster actually
        sends the tasks to the label's lane.
        """
        rows = self._context.labels.table.rows
        in_use = {(label.handler, label.kind): label.lane for label in routing_labels(rows)}
        return [
            _view(
                LabelView,
                label,
                node=key.node,
                lane=label.lane.value,
                routes=label.lane is in_use[key.handler, key.kind],
            )
            for key, label in sorted(rows.items())
        ]

    def limits(self, tenants: Collection[str]) -> LimitsView:
        context, now_ms = self._context, int(1000 * time.time())
        handlers, others = context.executor.handlers, context.others.directory()
        named = named_limits(handlers, others, context.limits.rules(), context.permits, now_ms, tenants)
        return limits_view(context.limits.state(), named)

    def _lanes(self, executor: ExecutorStatistics) -> tuple[LaneView, ...]:
        """Describe each lane. Its waiting tasks are those in the index plus those queued in the executor."""
        paused = self._context.limits.state().paused_names(Kind.HANDLER)
        undeployed = self._routes.cluster_backlog().missing  # handlers that no node has
        runnable_queues = [
            (self._context.labels.lane_for(queue.handler, queue.kind), queue)
            for queue in self._flow.summary.counts
            if queue.waiting and queue.handler not in paused and queue.handler not in undeployed
        ]
        views = []
        for lane, in_executor in self._sites.lanes(executor.lanes).items():
            in_index = [queue for queue_lane, queue in runnable_queues if queue_lane == lane]
            # Find when the oldest task began to wait. A time of 0 means that no task waits.
            wait_starts_ms = [queue.since_ms for queue in in_index]
            if in_executor.waits_since_s:  # monotonic, so convert it to wall-clock time
                wait_starts_ms.append(int((in_executor.waits_since_s + time.time() - time.monotonic()) * 1000))
            since_ms = min(filter(None, wait_starts_ms), default=0)
            waiting = in_executor.queued + sum(queue.waiting for queue in in_index)
            views.append(_view(LaneView, in_executor, lane=lane.value, waiting=waiting, waits_since_ms=since_ms))
        return tuple(views)

    def _reasons(self, of_workers: Mapping[str, Reply]) -> tuple[ReasonView, ...]:
        """Return the recent scheduling decisions of the node and its workers, with wall-clock times."""
        now_s = time.time()
        own = ("", self._context.executor.reasons()[-REASONS_MAX:], now_s - time.monotonic())
        views = (
            _view(ReasonView, one, at_ms=int((one.at_s + offset_s) * 1000), worker=name)
            for name, reasons, offset_s in (own, *((name, reply.reasons, now_s) for name, reply in of_workers.items()))
            for one in reasons
            if 0 < one.at_s + offset_s <= now_s + 1
        )
        return tuple(sorted(views, key=lambda view: view.at_ms)[-WITH_WORKERS_REASONS_MAX:])


def _ledger_problems(ledger: KeyService) -> list[ProblemView]:
    possible = (
        ProblemView(about="disk", action="write", reason="FULL", sentence=ledger.disk_full, is_wrong=True),
        ProblemView(about="cluster", action="connect", reason="DISAGREE", sentence=ledger.disagreement, is_wrong=True),
    )
    return [problem for problem in possible if problem.sentence]


def _view(view_class: type[View], source: Any, **overrides: Any) -> View:
    """Build a `view_class` from the attributes of `source` with the same names, overridden by `overrides`."""
    copied = {
        one.name: getattr(source, one.name)
        for one in fields(view_class)  # type: ignore[arg-type]
        if one.name not in overrides
    }
    return view_class(**copied, **overrides)


def limits_view(state: LimitsState, named: tuple[NamedLimitView, ...] = ()) -> LimitsView:
    """Return the view. `numbers` are the numeric limits, and drained nodes are listed among the pauses."""
    paused = sorted([*state.paused.values(), *state.drains.values()], key=lambda change: change.number)
    return LimitsView(
        numbers=_changes(state.limits.values()),
        paused=_changes(paused),
        purged=_changes(state.purged.values()),
        history=_changes(state.history),
        named=named,
    )


def _changes(changes: Iterable[Change]) -> tuple[ChangeView, ...]:
    return tuple(
        ChangeView(number=one.number, at_ms=one.at_ms, who=one.who, verb=verb, subject=subject, value=one.value)
        for one in changes
        for verb, subject in [one.words()]
    )
