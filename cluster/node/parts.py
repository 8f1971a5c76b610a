"""Constructs, starts and stops the parts of a node that need Kafka.

This module only connects the parts, each of which is explained in its own module. Most of them use the *ledger*, the
state that Raft replicates, through `KeyService`. `Parts.__init__` builds them in dependency order, in three groups:

1. The parts that run tasks. `LogScanner` reads the task topic and `Delayer` reads the delayed tasks, both from the
   partitions that `PartitionKeeper` gives them. `FlowThread` decides which tasks start, and the executor runs them.
2. The parts that answer API requests, which are collected in `Parts.api`.
3. The parts that do periodic background work.

`Parts.start` does not start them all. `TopicOwnership` first confirms that the Kafka topics belong to this cluster, and
then calls back to start the parts that use the topics.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from quorate.cluster.engine.tables.cancels import CancelsTable
from quorate.cluster.engine.tables.cluster_version import VersionTable
from quorate.cluster.engine.tables.partitions import PartitionsTable
from quorate.cluster.engine.tables.schedules import SchedulesTable
from quorate.cluster.engine.tables.task_order import OrderTable
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.writing.producer import PROMPT_LINGER_MS, TaskProducer
from quorate.cluster.node.api.components import ApiComponents, QueueComponents
from quorate.cluster.node.code.absent_handlers import AbsentHandlers
from quorate.cluster.node.code.handlers import NodeHandlers
from quorate.cluster.node.code.labels import ClusterLabels
from quorate.cluster.node.code.missing_handlers import MissingHandlers
from quorate.cluster.node.delays.delay_lookup import DelayLookup, is_confirmed
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.delays.delayer import Delayer
from quorate.cluster.node.delays.early_runs import EarlyRuns
from quorate.cluster.node.delays.scheduler import Scheduler
from quorate.cluster.node.delays.schedules import Schedules
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.history_buffer import HistoryBuffer
from quorate.cluster.node.flow.inbox import FlowInbox
from quorate.cluster.node.flow.node_state import FlowContext
from quorate.cluster.node.housekeeping import Housekeeping
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.limits.shared_totals import SharedTotals
from quorate.cluster.node.limits.tenant_leases import TenantLeases
from quorate.cluster.node.members.drain import Drain
from quorate.cluster.node.members.last_will import LastWill
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.members.partition_keeper import PartitionKeeper
from quorate.cluster.node.members.upgrade import Upgrade, has_legacy_topics, may_have_old_nodes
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
from quorate.cluster.node.queues.local_tasks import LocalTasks
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.waiting_tasks import WaitingTasks
from quorate.cluster.node.submitting.backlog import Backlog
from quorate.cluster.node.submitting.order_keeper import OrderKeeper
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.topics.topic_chores import TopicChores
from quorate.cluster.node.topics.topics_owner import TopicOwnership
from quorate.cluster.node.views import NodeViews
from quorate.cluster.values.log.topics import dead_topic, results_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import KeyService, SyncMode, TlsFiles
from quorate.executor import Executor, Guarantee

FLUSH_S = 2.0  # timeout for flushing the ledger to disk before Kafka offsets are committed
LEAVE_S = 6.0  # timeout for handing over the partitions


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalParts:
    """The parts that a node has before it reaches Kafka. `failed(error)` is called when a part's thread dies."""

    settings: NodeSettings
    ledger: KeyService
    executor: Executor
    handlers: NodeHandlers
    limits: LimitsInForce
    labels: ClusterLabels
    schedules: SchedulesTable
    schedules_changed: threading.Event
    cancels: CancelsTable
    orders: OrderTable
    version: VersionTable
    partitions: PartitionsTable
    inbox: FlowInbox
    reports: TaskReports
    is_stopping: threading.Event
    why_not_ready: Callable[[], str]
    failed: Callable[[BaseException], None]


class Parts:
    """The parts that need Kafka. The argument `core` holds the parts that the node has already built without Kafka.

    Shutdown has three steps:

    1. Call `stop_dispatching`.
    2. Stop the executor. That blocks while tasks finish, so another thread may call `hand_over` in the meantime.
    3. Call `stop`, which also hands over the partitions if that has not happened yet.
    """

    def __init__(self, core: LocalParts) -> None:
        self.is_started = False
        settings, ledger, executor, limits = core.settings, core.ledger, core.executor, core.limits
        kafka, prefix, failed = settings.kafka_access, settings.prefix, core.failed
        guarantee = Guarantee(settings.guarantee)
        lane_for = core.labels.lane_for  # returns a task's lane, a class of tasks with similar cost
        node_ledger = NodeLedger(ledger)
        other_nodes = OtherNodes(ledger)

        # If the ledger is flushed only periodically, an offset commit must wait until its tasks' outcomes are on disk.
        flushes_periodically = SyncMode(settings.sync) is SyncMode.INTERVAL
        flushes = FlushBarrier(partial(ledger.flush_future, timeout_s=FLUSH_S) if flushes_periodically else None)

        # Versions 0.1 and 0.2 used other ("legacy") topics. `Upgrade` switches the cluster to the current ones.
        has_legacy = has_legacy_topics(settings)
        self._upgrade = upgrade = Upgrade(ledger, core.version, has_legacy and may_have_old_nodes(settings), failed)

        # Three Kafka producers: `prompt` for single submits, `bulk` for bulk submits, and `durable` for records that
        # all replicas must acknowledge. `name` labels a producer's thread.
        prompt = TaskProducer(kafka, acks=settings.acks, name="prompt", linger_ms=PROMPT_LINGER_MS)
        bulk = TaskProducer(kafka, acks=settings.acks, name="tasks", partition_counts_from=prompt)
        durable = TaskProducer(kafka, acks="all", name="results")
        self._producers = (bulk, prompt, durable)

        # Nothing in the topics is read or changed before it is certain that they belong to this cluster.
        self._ownership = TopicOwnership(
            settings,
            ledger,
            core.orders,
            durable,
            on_owned=self._start_topic_upkeep,
            on_caught_up=self._start_reading,  # called next, once this node's copy of the ledger is current
            failed=failed,
        )

        # 1. The parts that run tasks.
        history_buffer = HistoryBuffer(is_enabled=settings.history_mb > 0)
        context = FlowContext(
            settings=settings,
            ledger=ledger,
            executor=executor,
            limits=limits,
            labels=core.labels,
            others=other_nodes,
            cancels=core.cancels,
            orders=core.orders,
        )
        shared_consumer = self._ownership.kafka_client  # lets the scanner close its own consumer while it is idle
        self._scanner = scanner = LogScanner(
            kafka, prefix, core.inbox, flushes, producer=durable, failed=failed, monitor=shared_consumer
        )
        self._flow = flow = FlowThread(context, scanner, durable, core.inbox, history_buffer, failed=failed)
        self._delayer = Delayer(
            kafka, prefix, durable, ledger, flow, name=settings.name, lane_for=lane_for, flushes=flushes, failed=failed
        )
        self._partition_keeper = PartitionKeeper(
            settings.listen,
            ledger,
            core.partitions,
            core.version,
            scanner,
            [self._delayer],
            is_new_cluster=not has_legacy,
            failed=failed,
        )
        self._drain = Drain(settings.listen, limits.state, ledger, executor, flow, self._partition_keeper)
        self._results = ResultReader(
            kafka,
            results_topic(prefix),
            dead_topic(prefix),
            durable,
            ttl_s=settings.result_ttl_s,
            first_unissued_key=node_ledger.high_water,
            failed=failed,
        )

        # 2. The parts that answer API requests.
        # Remembers remote workers' handlers across a restart, so that submits are accepted before a worker connects.
        absent_handlers = AbsentHandlers(settings.data_dir, executor.handlers)
        submits = Submits(
            prefix,
            ledger,
            bulk,
            prompt,
            durable,
            handlers=executor.handlers,
            guarantee=guarantee,
            lane_for=lane_for,
            max_backlog_s=limits.max_backlog_s,
            directory=other_nodes.directory,
            rules=limits.rules,
            writes_task_log=upgrade.writes_task_log,  # whether tasks go to the task topic, or to the legacy topics
            may_issue_keys=self._ownership.is_confirmed.wait,
            absent=lambda: absent_handlers.day_by_handler,
        )
        self._history = TaskHistory(
            kafka, prefix, prompt, history_buffer, node=settings.name, is_kept=settings.history_mb > 0
        )
        delay_lookup = DelayLookup(kafka, prefix, partial(is_confirmed, ledger))  # finds delayed tasks by ID
        delayed = DelayedTasks(kafka, prefix, ledger)  # lists them by due time
        dead = DeadTasks(kafka, prefix, ledger, self._results, submits, durable)
        stored_tasks = StoredTasks(kafka, prefix)  # finds the Kafka records of unfinished tasks
        doubts = Doubts(ledger, stored_tasks, flow.envelope)  # lists the tasks that await an operator's decision
        changes = OperatorChanges(ledger, limits, core.version)
        missing = MissingHandlers(  # reports the tasks that wait for a handler that no node has
            other_nodes, changes, local_handlers=executor.handlers, rules=limits.rules, backlog=submits.cluster_backlog
        )
        run_statistics = NodeRuns(
            settings.name, executor, submitted=submits.stored_counts, retried=self._flow.retried, dead=self._flow.died
        )
        self._scheduler = Scheduler(  # creates the tasks of schedules when they are due
            settings.listen, core.schedules, core.schedules_changed, ledger, submits, durable, failed=failed
        )
        task_states = NodeTasks(  # answers queries about tasks' states and results
            settings.name,
            ledger,
            self._flow,
            self._results,
            core.reports,
            delay_lookup,
            is_stopping=core.is_stopping,
            loss=lambda: self._ownership.loss,  # describes an earlier ledger that was lost, if any
        )
        backlog = Backlog(
            submits,
            other_nodes,
            local_handlers=executor.handlers,
            limits=limits,
            lane_for=lane_for,
            partition_count=lambda: scanner.task_partitions,
        )
        local_tasks = LocalTasks(settings.name, prefix, flow, executor)
        # Asks the other nodes for their tasks, and answers the same query from them.
        self._peer_queries = PeerQueries(settings.listen, ledger, local_tasks.reply, failed)
        parts_with_counters = (flow, submits, dead, doubts, self._scheduler, scanner, missing, self._history)
        self.api = ApiComponents(
            ledger=ledger,
            topic_ownership=self._ownership,
            submits=submits,
            tasks=task_states,
            explanations=Explanations(
                settings.name,
                ledger,
                executor,
                self._flow,
                task_states,
                delay_lookup,
                stored_tasks,
                self._history,
                submits,
                other_nodes,
                core.orders,
                limits=limits.state,
                lane_for=lane_for,
            ),
            cancels=Cancels(settings.name, ledger, core.cancels, self._history),
            dead=dead,
            delayed=delayed,
            doubts=doubts,
            history=self._history,
            views=NodeViews(
                settings,
                ledger,
                executor,
                submits,
                limits.state,
                core.labels.table,
                why_not_ready=core.why_not_ready,
                counted=parts_with_counters,
                summary=lambda: flow.summary,
                lane_for=lane_for,
                drain=self._drain,
                loss=lambda: self._ownership.loss,
            ),
            runs=run_statistics,
            changes=changes,
            handlers=core.handlers,
            missing=missing,
            upgrade=upgrade,
            schedules=Schedules(ledger, core.schedules, submits),  # adds, changes and lists schedules
            queues=QueueComponents(
                ledger=ledger,
                backlog=backlog,
                peers=self._peer_queries,
                waiting=WaitingTasks(kafka, prefix, ledger),
                delayed=delayed,
                early=EarlyRuns(prefix, ledger, delay_lookup, durable),
                partition_count=lambda: scanner.task_partitions,
            ),
        )

        # 3. The parts that do periodic background work.
        tls = TlsFiles.of_node(settings.tls_dir, settings.listen) if settings.api_tls and settings.tls_dir else None
        settled = SettledRecords(  # deletes old dead-letter records that were retried or discarded
            kafka, dead_topic(prefix), outcome_of=node_ledger.outcome_of, is_settled=self._results.is_settled
        )
        self._topic_chores = TopicChores(settings, ledger, settled, self._ownership, failed=failed)
        # Obtains this node's shares of the handlers' cluster-wide concurrency and rate limits.
        self._cluster_limit_shares = SharedTotals(limits, ledger, executor, flow, failed=failed)
        self._housekeeping = Housekeeping(
            settings,
            limits,
            ledger,
            executor,
            other_nodes,
            absent_handlers,
            self._flow,
            core.reports,
            backlog,
            self._topic_chores,
            chores=(
                self._cluster_limit_shares.start_if_needed,
                lambda: self._scheduler.start_if_needed() if self._ownership.is_confirmed.is_set() else None,
                self._drain.apply,
                doubts.watch,
                delay_lookup.close_if_idle,
                run_statistics.sample,
                self._history.store,
                lambda: core.handlers.set_disabled(limits.state().paused_sources()),
                LastWill(settings.listen, ledger, executor, tls).renew,  # reports this process's death promptly
                VoteKeeper(ledger, settings.replace_after_s).update,  # replaces long-absent Raft voters
                OrderKeeper(ledger, core.orders).propose,  # cleans up the table of ordered tasks
            ),
            failed=failed,
        )

        # Obtains this node's shares of the tenants' concurrency limits.
        self._tenant_limit_shares = TenantLeases(flow, ledger, failed=failed)

    def start(self) -> None:
        """Start the parts that do not touch the topics. `TopicOwnership` starts the others later."""
        self.is_started = True
        self._drain.apply()  # the node may have been drained before it restarted
        self._flow.start(self._delayer, self._partition_keeper)
        self._peer_queries.start()
        for part in (self._upgrade, self._housekeeping, self._tenant_limit_shares, self._ownership):
            part.start()

    def _start_topic_upkeep(self) -> None:
        """Start the parts that change topic settings, or delete or write records."""
        for part in (self._results, self._topic_chores):
            part.start()

    def _start_reading(self, lost_below: int) -> None:
        """Start consuming tasks. If an earlier ledger was lost, the task IDs under `lost_below` came from it."""
        self._flow.lose_ledger(lost_below)  # only records the boundary
        for part in (self._scanner, self._delayer, self._partition_keeper):
            part.start()

    def why_not_ready(self) -> str:
        """Return why this node is not ready, or "" if it is.

        A Kafka outage does not count, because it would make all nodes unready together.
        """
        if self._ownership.is_rebuilding:
            return "it is rebuilding a lost ledger from Kafka"
        if not self._ownership.is_confirmed.is_set():
            return "it is waiting for a quorum to confirm that this cluster owns the Kafka topics"
        return self._scanner.refusal or self._delayer.trouble or self._partition_keeper.trouble

    def stop_dispatching(self) -> None:
        """Stop the parts that use the executor, and offer it no more tasks."""
        self._flow.stop_running()
        self._peer_queries.stop()
        for part in (
            self._ownership,
            self._upgrade,
            self._scheduler,
            self._cluster_limit_shares,
            self._tenant_limit_shares,
            self._housekeeping,
        ):
            part.stop()

    def hand_over(self) -> None:
        """Pass this node's partitions to the other nodes.

        The node first claims its running tasks in the ledger, which gives it the sole right to run them.
        """
        self._partition_keeper.leave(LEAVE_S)

    def stop(self, marks_within_s: float) -> None:
        """Hand over the partitions and stop the remaining parts.

        Before that, wait up to `marks_within_s` for the ledger to record ("mark") the tasks that have finished.
        """
        self._flow.drain(marks_within_s)
        self.hand_over()
        for part in (self._delayer, self._flow, self._scanner, self._topic_chores, self._results):
            part.stop()
        self._history.store()
        self.stop_producers()
        self._ownership.leave()
        self._partition_keeper.stop()

    def stop_producers(self) -> None:
        """Stop the producers. Unlike the other parts, they run from construction, even if `start` is never called."""
        for producer in self._producers:
            producer.stop()
