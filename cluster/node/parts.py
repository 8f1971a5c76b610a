"""The parts of a node that speak with Kafka, each built when what it needs is there (shell).

Read `Parts.__init__` from top to bottom to see which part knows which.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from quorate.cluster.engine.parked.parked_copies import standings
from quorate.cluster.engine.tables.cancels import CancelsTable
from quorate.cluster.engine.tables.schedules import SchedulesTable
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.eviction import Evictor
from quorate.cluster.kafka.lane_consumer import LaneConsumer
from quorate.cluster.kafka.member_names import member_name
from quorate.cluster.kafka.writing.producer import PROMPT_LINGER_MS, TaskProducer, delay_consumer, group_consumer
from quorate.cluster.node.answers import AnswerParts
from quorate.cluster.node.code.handlers import NodeHandlers
from quorate.cluster.node.code.labels import ClusterLabels
from quorate.cluster.node.code.missing_handlers import MissingHandlers
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.delays.delayer import Delayer
from quorate.cluster.node.delays.scheduler import Scheduler
from quorate.cluster.node.delays.schedules import Schedules
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.inbox import FlowInbox
from quorate.cluster.node.flow.run_notes import RunNotes
from quorate.cluster.node.housekeeping import Housekeeping
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.limits.shared_totals import SharedTotals
from quorate.cluster.node.limits.tenant_leases import TenantLeases
from quorate.cluster.node.members.drain import Drain
from quorate.cluster.node.members.last_will import LastWill
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.members.vote_keeper import VoteKeeper
from quorate.cluster.node.node_ledger import NodeLedger
from quorate.cluster.node.outcomes.cancels import Cancels
from quorate.cluster.node.outcomes.dead import DeadTasks
from quorate.cluster.node.outcomes.doubts import Doubts
from quorate.cluster.node.outcomes.explanations import Explanations
from quorate.cluster.node.outcomes.history import TaskHistory
from quorate.cluster.node.outcomes.result_reader import ResultReader
from quorate.cluster.node.outcomes.runs import NodeRuns
from quorate.cluster.node.outcomes.settled_records import SettledRecords
from quorate.cluster.node.outcomes.stored_tasks import StoredTasks
from quorate.cluster.node.outcomes.task_reports import TaskReports
from quorate.cluster.node.outcomes.tasks import NodeTasks
from quorate.cluster.node.parked_reader import ParkedReader
from quorate.cluster.node.submitting.backlog import Backlog
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.topics.topics_owner import TopicsOwner
from quorate.cluster.node.views import NodeViews
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.topics import (
    LANES,
    QUEUES,
    all_groups,
    dead_topic,
    delay_group,
    parked_topic,
    results_topic,
    task_topic,
    task_topics,
)
from quorate.consensus import KeyService, SyncMode, TlsFiles
from quorate.executor import Executor, Guarantee

FLUSH_S = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Core:
    """What a node has before it reaches Kafka. `failed(error)`: a part's thread has died."""

    settings: NodeSettings
    keys: KeyService
    executor: Executor
    handlers: NodeHandlers
    limits: LimitsInForce
    labels: ClusterLabels
    schedules: SchedulesTable
    schedules_changed: threading.Event
    cancels: CancelsTable
    inbox: FlowInbox
    reports: TaskReports
    is_stopping: threading.Event
    why_not_ready: Callable[[], str]
    failed: Callable[[BaseException], None]


class Parts:
    """`stop_taking`, `stop_deciding` and `stop` in this order, the executor ends before the last. `answers`: those that are asked."""

    def __init__(self, core: Core) -> None:
        self.is_started = False
        settings, keys, executor, limits = core.settings, core.keys, core.executor, core.limits
        kafka, prefix, failed = settings.kafka_access, settings.prefix, core.failed
        guarantee, lane_for = Guarantee(settings.guarantee), core.labels.lane_for
        ledger, others = NodeLedger(keys), OtherNodes(keys)
        is_lazy = SyncMode(settings.sync) is SyncMode.INTERVAL
        flushes = FlushBarrier(partial(keys.flush_future, timeout_s=FLUSH_S) if is_lazy else None)

        # To Kafka: in bulk, one by one, and what all replicas must have.
        producer = TaskProducer(kafka, acks=settings.acks, name="tasks")
        prompt = TaskProducer(kafka, acks=settings.acks, name="prompt", linger_ms=PROMPT_LINGER_MS)
        safe = TaskProducer(kafka, acks="all", name="results")
        self._producers = (producer, prompt, safe)

        # The way of a task: consumers -> flow -> executor -> flow -> results, marks, offsets.
        notes = RunNotes(is_kept=settings.history_mb > 0)
        self._flow = FlowThread(
            prefix,
            keys,
            executor,
            safe,
            core.cancels,
            core.inbox,
            notes,
            failed=failed,
            room=partial(limits.room, executor),
            rules=limits.rules,
            lane_of=lane_for,
            guarantee=guarantee,
            node=settings.name,
            directory=others.directory,
        )
        group = sorted({settings.listen, *settings.peers})
        rank, topics = group.index(settings.listen), task_topics(prefix)
        self._consumers = [
            LaneConsumer(
                group_consumer(
                    kafka,
                    group=topic,
                    name=member_name(settings.name, rank, len(group), topics.index(topic), len(topics)),
                ),
                lane,
                queue,
                topic,
                inlet=self._flow,
                barrier=ledger.barrier,
                flushes=flushes,
                failed=failed,
            )
            for lane in LANES
            for queue in QUEUES
            for topic in [task_topic(prefix, lane, queue)]
        ]
        self._delayer = Delayer(
            delay_consumer(kafka, group=delay_group(prefix), name=settings.name),
            safe,
            kafka,
            prefix,
            inlet=self._flow,
            barrier=ledger.barrier,
            lane_for=lane_for,
            executed=keys.executed,
            claims=keys.claims,
            flushes=flushes,
            failed=failed,
        )
        self._parked = ParkedReader(
            group_consumer(kafka, group=parked_topic(prefix), name=settings.name),
            safe,
            kafka,
            prefix,
            notes,
            rules=limits.rules,
            lane_for=lane_for,
            executed=keys.executed,
            standings=partial(standings, keys),
            doubts_ended=keys.doubts_ended,
            cancel=ledger.cancel,
            barrier=ledger.barrier,
            flushes=flushes,
            failed=failed,
            handlers=lambda: {*executor.handlers, *others.directory().reached()},
            shares=keys.shares,
        )
        groups = [*(each.membership for each in self._consumers), self._delayer.membership, self._parked.membership]
        self._drain = Drain(settings.listen, limits.state, keys, executor, self._flow, groups)
        self._results = ResultReader(
            kafka,
            results_topic(prefix),
            dead_topic(prefix),
            safe,
            ttl_s=settings.result_ttl_s,
            handed_out=ledger.handed_out,
            failed=failed,
        )

        # Nothing in the topics is read or changed before it is certain that they belong to this cluster.
        self._owner = TopicsOwner(
            settings, keys, safe, confirmed=self._begin_upkeep, begin=self._begin_to_read, failed=failed
        )

        # What applications and operators ask.
        submits = Submits(
            prefix,
            keys,
            producer,
            prompt,
            safe,
            handlers=executor.handlers,
            guarantee=guarantee,
            lane_for=lane_for,
            max_backlog_s=limits.max_backlog_s,
            directory=others.directory,
            rules=limits.rules,
            may_draw=self._owner.is_ours.wait,
        )
        self._history = TaskHistory(kafka, prefix, producer, notes, node=settings.name, is_kept=settings.history_mb > 0)
        delays = DelayLookup(kafka, prefix)
        dead = DeadTasks(kafka, prefix, keys, self._results, submits, safe)
        doubts = Doubts(kafka, prefix, keys)
        changes = OperatorChanges(keys, limits)
        missing = MissingHandlers(
            others, changes, own=executor.handlers, rules=limits.rules, seen=lambda: self._parked.seen
        )
        runs = NodeRuns(
            settings.name, executor, submitted=submits.taken, retried=self._flow.retried, dead=self._flow.died
        )
        self._scheduler = Scheduler(
            settings.listen, core.schedules, core.schedules_changed, keys, submits, safe, failed=failed
        )
        tasks = NodeTasks(
            settings.name,
            keys,
            self._flow,
            self._results,
            core.reports,
            delays,
            is_stopping=core.is_stopping,
            loss=lambda: self._owner.loss,
        )
        stored = StoredTasks(kafka, prefix, committed=lambda: self._backlog.committed)
        self.answers = AnswerParts(
            keys=keys,
            submits=submits,
            tasks=tasks,
            explanations=Explanations(
                settings.name,
                keys,
                executor,
                self._flow,
                tasks,
                delays,
                stored,
                self._history,
                submits,
                others,
                limits=limits.state,
                lane_for=lane_for,
            ),
            cancels=Cancels(settings.name, keys, core.cancels, self._history),
            dead=dead,
            delayed=DelayedTasks(kafka, prefix, keys),
            doubts=doubts,
            history=self._history,
            views=NodeViews(
                settings,
                keys,
                executor,
                submits,
                limits.state,
                core.labels.table,
                why_not_ready=core.why_not_ready,
                counted=(self._flow, submits, dead, doubts, self._scheduler, self._parked, missing, self._history),
                consumers=self._consumers,
                stored=lambda: self._backlog.own,
                drain=self._drain,
                loss=lambda: self._owner.loss,
            ),
            runs=runs,
            changes=changes,
            handlers=core.handlers,
            missing=missing,
            schedules=Schedules(keys, core.schedules, submits),
        )

        # What goes on beside it.
        files = TlsFiles.of_node(settings.tls_dir, settings.listen) if settings.api_tls and settings.tls_dir else None
        self._evictor = Evictor(kafka, all_groups(prefix), away=ledger.away, name_of=ledger.name_of, failed=failed)
        self._housekeeping = Housekeeping(
            settings,
            limits,
            keys,
            executor,
            others,
            self._flow,
            self._consumers,
            core.reports,
            missing,
            chores=(
                self._drain.look,
                doubts.watch,
                delays.forget,
                runs.look,
                self._history.store,
                lambda: core.handlers.follow(limits.state().paused_sources()),
                LastWill(settings.listen, keys, executor, files).renew,
                VoteKeeper(keys, settings.replace_after_s).look,
            ),
            failed=failed,
        )

        self._totals = SharedTotals(limits, keys, executor, failed=failed)
        self._tenants = TenantLeases(self._flow.tenants, keys, failed=failed)
        settled = SettledRecords(
            kafka, dead_topic(prefix), outcome_of=ledger.outcome_of, is_settled=self._results.is_settled
        )
        self._backlog = Backlog(
            settings, keys, others, self._consumers, submits, settled, loads=self._housekeeping.loads, failed=failed
        )

    def start(self) -> None:
        self.is_started = True
        self._drain.look()  # it may have been drained in its last life
        self._flow.start(self._consumers, self._delayer.complete)
        for part in (self._housekeeping, self._totals, self._tenants, self._owner):
            part.start()

    def _begin_upkeep(self) -> None:
        """Start the parts that change topic settings, delete or write records, or evict consumers."""
        for part in (self._results, self._backlog, self._evictor, self._scheduler):
            part.start()

    def _begin_to_read(self, lost_below: int) -> None:
        self._flow.lose_ledger(lost_below)
        for consumer in self._consumers:
            consumer.start()
        self._parked.start()
        self._delayer.start()

    def trouble(self) -> str:
        """Why Kafka gives this node nothing, "" if it may."""
        if self._owner.is_rebuilding:
            return "it is rebuilding a lost ledger from Kafka"
        return next(filter(None, (consumer.trouble for consumer in self._consumers)), "")

    def stop_taking(self) -> None:
        self._owner.stop()
        for consumer in self._consumers:
            consumer.stop_fetching()

    def stop_deciding(self) -> None:
        """Before the executor ends: nothing is offered to it any more, and nothing asks it."""
        for part in (
            self._scheduler,
            self._parked,
            self._delayer,
            self._evictor,
            self._backlog,
            self._totals,
            self._tenants,
            self._housekeeping,
        ):
            part.stop()
        self._flow.stop_running()

    def leave_groups(self) -> None:
        for consumer in self._consumers:
            consumer.stop_soon()
        for consumer in self._consumers:
            consumer.stop()

    def stop(self, marks_within_s: float) -> None:
        self._flow.drain(marks_within_s)
        self.leave_groups()
        self._flow.stop()
        self._results.stop()
        self._history.store()
        for producer in self._producers:
            producer.stop()
