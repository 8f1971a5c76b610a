"""Constructs, starts and stops the parts of a node that need Kafka.

This module only connects the parts, each of which is explained in its own module. Most of them use the ledger through
`KeyService`. `Parts.__init__` builds them in dependency order, in three groups:

1. The parts that run tasks. `LogScanner` reads the task topic and `Delayer` reads the delayed tasks, both from the
   partitions that `PartitionKeeper` gives them. `FlowThread` decides which tasks start, and the executor runs them.
2. The parts that answer API requests, which are collected in `Parts.api`.
3. The parts that do periodic background work.

`Parts.start` does not start them all. `TopicOwnership` first confirms that the Kafka topics belong to this cluster, and
then calls back to start the parts that use the topics.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import PROMPT_LINGER_MS, TaskProducer
from quorate.cluster.node.api.components import ApiComponents, QueueComponents
from quorate.cluster.node.cancels.cancels import Cancels
from quorate.cluster.node.cancels.cancels_table import CancelsTable
from quorate.cluster.node.dead_letters.dead import DeadTasks
from quorate.cluster.node.dead_letters.settled_records import SettledRecords
from quorate.cluster.node.delays.delay_indexer import DelayIndexer
from quorate.cluster.node.delays.delay_lookup import DelayLookup, is_record_replaced
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.delays.delayer import Delayer
from quorate.cluster.node.delays.early_runs import EarlyRuns
from quorate.cluster.node.delays.purged_delays import PurgedDelays
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.inbox import FlowInbox
from quorate.cluster.node.flow.node_state import FlowContext
from quorate.cluster.node.handlers.absent_handlers import AbsentHandlers
from quorate.cluster.node.handlers.handlers import NodeHandlers
from quorate.cluster.node.handlers.labels import ClusterLabels
from quorate.cluster.node.handlers.missing_handlers import MissingHandlers
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.housekeeping import Housekeeping
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.limits.shared_totals import SharedTotals
from quorate.cluster.node.load.runs import NodeRuns
from quorate.cluster.node.members.cluster_version import VersionTable
from quorate.cluster.node.members.last_will import LastWill
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.members.vote_keeper import VoteKeeper
from quorate.cluster.node.monitoring.views import NodeViews
from quorate.cluster.node.ordering.order_keeper import OrderKeeper
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.partitions.drain import Drain
from quorate.cluster.node.partitions.partition_keeper import PartitionKeeper
from quorate.cluster.node.partitions.partitions_table import PartitionsTable
from quorate.cluster.node.permits.named_view import named_limits
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.queues.backlog import Backlog
from quorate.cluster.node.queues.local_tasks import LocalTasks
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.waiting_tasks import WaitingTasks
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.node.schedules.scheduler import Scheduler
from quorate.cluster.node.schedules.schedules import Schedules
from quorate.cluster.node.schedules.schedules_table import SchedulesTable
from quorate.cluster.node.submitting.debounced_submits import DebouncedSubmits
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.task_status.doubts import Doubts
from quorate.cluster.node.task_status.explanations import Explanations
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.node.task_status.task_reports import TaskReports
from quorate.cluster.node.task_status.tasks import NodeTasks
from quorate.cluster.node.task_status.waiters import Waiters
from quorate.cluster.node.topics.topic_chores import TopicChores
from quorate.cluster.node.topics.topics_owner import TopicOwnership
from quorate.cluster.node.topics.upgrade import Upgrade, has_legacy_topics, may_have_old_nodes
from quorate.cluster.values.log.topics import all_topics, dead_topic, owner_topic, results_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import ConsensusError, KeyService, SyncMode, TlsFiles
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
    permits: PermitsTable
    version: VersionTable
    partitions: PartitionsTable
    inbox: FlowInbox
    reports: TaskReports
    is_closing: threading.Event  # set when the node is stopping, and its tasks have ended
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
        lane_for = core.labels.lane_for
        other_nodes = OtherNodes(ledger)

        def is_voter() -> bool:
            return settings.listen in ledger.members()

        # If the ledger is flushed only periodically, an offset commit must wait until its tasks' outcomes are on disk.
        flushes_periodically = SyncMode(settings.sync) is SyncMode.INTERVAL
        flushes = FlushBarrier(partial(ledger.flush_future, timeout_s=FLUSH_S) if flushes_periodically else None)

        # Versions 0.1 and 0.2 used other ("legacy") topics. `Upgrade` switches the cluster to the current ones.
        has_legacy = has_legacy_topics(settings)
        upgrade = Upgrade(ledger, core.version, has_legacy and may_have_old_nodes(settings), failed)

        # Notices replaced topics, and collects the problems with Kafka.
        self._watch = watch = TopicWatch(kafka, [*all_topics(prefix), owner_topic(prefix)], failed)

        # Three Kafka producers: `prompt` for single submits, `bulk` for bulk submits, and `durable` for records that
        # all replicas must acknowledge. `name` labels a producer's thread.
        new_producer = partial(TaskProducer, kafka, problems=watch.problems)
        prompt = new_producer(acks=settings.acks, name="prompt", linger_ms=PROMPT_LINGER_MS)
        bulk = new_producer(acks=settings.acks, name="tasks", partition_counts_from=prompt)
        durable = new_producer(acks="all", name="results", linger_ms=PROMPT_LINGER_MS)
        self._producers = (bulk, prompt, durable)
        watch.on_replaced += [producer.renew for producer in self._producers]

        # Nothing in the topics is read or changed before it is certain that they belong to this cluster.
        self._ownership = TopicOwnership(
            settings,
            ledger,
            core.orders,
            durable,
            on_owned=self._start_topic_upkeep,
            on_caught_up=self._start_reading,  # called next, once this node's copy of the ledger is current
            failed=failed,
            watch=watch,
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
            permits=core.permits,
        )
        shared_consumer = self._ownership.kafka_client  # lets the scanner close its own consumer while it is idle
        self._scanner = scanner = LogScanner(
            kafka, prefix, core.inbox, flushes, producer=durable, failed=failed, monitor=shared_consumer, watch=watch
        )
        self._flow = flow = FlowThread(context, scanner, durable, core.inbox, history_buffer, failed=failed)
        is_replaced = partial(is_record_replaced, ledger, core.orders.bursts)
        self._delayer = Delayer(
            kafka,
            prefix,
            durable,
            ledger,
            flow,
            name=settings.name,
            lane_for=lane_for,
            flushes=flushes,
            failed=failed,
            watch=watch,
            is_refused=lambda handler: handler in self.api.submits.cluster_backlog().filling,
            is_replaced=is_replaced,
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
            data_dir=settings.data_dir,
            is_voter=is_voter,
            first_unissued_key=partial(_first_unissued_key, ledger),
            failed=failed,
            watch=watch,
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
            before_0_5=other_nodes.before_0_5,
            debounced=DebouncedSubmits(
                prefix,
                ledger,
                durable,
                core.orders.bursts,
                other_nodes,
                cancelling=lambda: core.cancels.state.unwanted,
                rules=limits.rules,
            ),
        )
        self._history = TaskHistory(
            kafka, prefix, prompt, history_buffer, node=settings.name, is_kept=settings.history_mb > 0
        )
        delay_lookup = DelayLookup(kafka, prefix, is_replaced, watch)  # finds delayed tasks by ID
        delayed = DelayedTasks(kafka, prefix, ledger, is_replaced)  # lists them by due time
        dead = DeadTasks(kafka, prefix, ledger, self._results, submits, durable, other_nodes)
        stored_tasks = StoredTasks(kafka, prefix)  # finds the Kafka records of unfinished tasks
        doubts = Doubts(ledger, stored_tasks, flow.envelope)  # lists the tasks that await an operator's decision
        changes = OperatorChanges(
            ledger,
            limits,
            core.version,
            other_nodes,
            core.permits.pauses,
            lambda: core.permits.clock.read(time.monotonic(), time.time_ns() // 1_000_000),
        )
        missing = MissingHandlers(  # reports the tasks that wait for a handler that no node has
            other_nodes, changes, local_handlers=executor.handlers, rules=limits.rules, backlog=submits.cluster_backlog
        )
        run_statistics = NodeRuns(
            settings.name, executor, submitted=submits.stored_counts, retried=self._flow.retried, dead=self._flow.died
        )
        scheduler = Scheduler(  # creates the tasks of schedules when they are due
            settings.listen, core.schedules, core.schedules_changed, ledger, submits, durable, failed=failed
        )
        waiters = Waiters(ledger.executed, core.is_closing, failed)

        def ledger_changed() -> None:
            waiters.ledger_changed()
            flow.ledger_changed()

        ledger.on_change = ledger_changed
        flow.follow_dead_letters(self._results.is_discarded)
        task_states = NodeTasks(  # answers queries about tasks' states and results
            settings.name,
            ledger,
            self._flow,
            self._results,
            core.reports,
            delay_lookup,
            waiters=waiters,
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
        peer_queries = PeerQueries(settings.listen, ledger, local_tasks.reply, failed)
        parts_with_counters = (flow, submits, dead, doubts, scheduler, scanner, missing, self._history)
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
                peer_queries,
                limits=limits.state,
                lane_for=lane_for,
                is_discarded=self._results.is_discarded,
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
                named_limits=lambda: named_limits(
                    executor.handlers, other_nodes.directory(), limits.rules(), core.permits, int(1000 * time.time())
                ),
                why_not_ready=core.why_not_ready,
                counted=parts_with_counters,
                summary=lambda: flow.summary,
                lane_for=lane_for,
                drain=self._drain,
                problems=watch.problems,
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
                peers=peer_queries,
                waiting=WaitingTasks(kafka, prefix, ledger),
                delayed=delayed,
                early=EarlyRuns(prefix, ledger, delay_lookup, durable),
                partition_count=lambda: scanner.task_partitions,
            ),
        )

        # 3. The parts that do periodic background work.
        tls = TlsFiles.of_node(settings.tls_dir, settings.listen) if settings.api_tls and settings.tls_dir else None
        settled = SettledRecords(  # deletes old dead-letter records that were retried or discarded
            kafka,
            dead_topic(prefix),
            outcome_of=lambda key: ledger.outcome(key) or "",
            is_settled=self._results.is_settled,
            watch=watch,
        )
        self._topic_chores = TopicChores(settings, ledger, settled, self._ownership, core.orders, watch, failed=failed)
        # Obtains this node's shares of the handlers' cluster-wide concurrency and rate limits.
        cluster_limit_shares = SharedTotals(limits, ledger, executor, flow, failed=failed)
        purged_delays = PurgedDelays(
            ledger, core.orders, limits, core.labels, delay_lookup, delayed, self._history, failed=failed
        )
        delay_indexer = DelayIndexer(delay_lookup, failed)
        housekeeping = Housekeeping(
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
            dead,
            chores=(
                cluster_limit_shares.start_if_needed,
                lambda: scheduler.start_if_needed() if self._ownership.is_confirmed.is_set() else None,
                self._drain.apply,
                doubts.watch,
                delay_lookup.close_if_idle,
                run_statistics.sample,
                self._history.store,
                lambda: core.handlers.set_disabled(limits.state().paused_sources()),
                # Reports this process's death promptly. Remote workers would outlive it, so their leases must expire.
                *(() if settings.workers_listen else [LastWill(settings.listen, ledger, executor, tls).renew]),
                VoteKeeper(ledger, settings.replace_after_s).update,  # replaces long-absent Raft voters
                OrderKeeper(ledger, core.orders).propose,  # cleans up the table of ordered tasks
                lambda: purged_delays.start_if_needed() if self._ownership.is_confirmed.is_set() else None,
                lambda: delay_indexer.start_if_needed(backlog.delayed) if is_voter() else None,
            ),
            failed=failed,
        )

        # `start` starts the services in this order, after the flow thread. `stop_dispatching` stops them in reverse.
        self._services = (peer_queries, upgrade, housekeeping, self._ownership)
        self._started_by_housekeeping = (scheduler, cluster_limit_shares, purged_delays, delay_indexer)

    def start(self) -> None:
        """Start the parts that do not touch the topics. `TopicOwnership` starts the others later."""
        self.is_started = True
        self._drain.apply()  # the node may have been drained before it restarted
        self._flow.start(self._delayer, self._partition_keeper)
        self._watch.start()
        for service in self._services:
            service.start()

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
        for service in (*self._services[::-1], *self._started_by_housekeeping):
            service.stop()

    def hand_over(self) -> None:
        """Claim this node's running tasks in the ledger, and then pass its partitions to the other nodes."""
        self._partition_keeper.leave(LEAVE_S)

    def stop(self, marks_within_s: float) -> None:
        """Hand over the partitions and stop the remaining parts.

        Before that, wait up to `marks_within_s` for the ledger to mark the tasks that have finished.
        """
        self._flow.drain(marks_within_s)
        self.hand_over()
        for part in (self._delayer, self._flow, self._scanner, self._topic_chores, self._results, self._watch):
            part.stop()
        self._history.store()
        self.stop_producers()
        self._ownership.leave()
        self._partition_keeper.stop()

    def stop_producers(self) -> None:
        """Stop the producers. Unlike the other parts, they run from construction, even if `start` is never called."""
        for producer in self._producers:
            producer.stop()


def _first_unissued_key(ledger: KeyService, timeout_s: float) -> int | None:
    """Return the lowest key that was never reserved, or None without a quorum."""
    try:
        ledger.barrier(timeout_s=timeout_s)
    except (ConsensusError, TimeoutError):
        return None
    return ledger.high_water()
