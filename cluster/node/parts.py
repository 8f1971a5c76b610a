"""Constructs the parts of a node, and starts and stops those that need Kafka. `LocalParts` has the others.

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
from enum import Enum, auto
from functools import partial
from typing import Protocol

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import PROMPT_LINGER_MS, TaskProducer
from quorate.cluster.node.api.components import ApiComponents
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
from quorate.cluster.node.dispatch.holds.filling import GATHER_GAP_S
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.inbox import FlowInbox
from quorate.cluster.node.handlers.absent_handlers import AbsentHandlers
from quorate.cluster.node.handlers.handlers import NodeHandlers, sources_of
from quorate.cluster.node.handlers.labels import ClusterLabels
from quorate.cluster.node.handlers.missing_handlers import MissingHandlers
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.housekeeping import Housekeeping
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.limits.shared_totals import SharedTotals
from quorate.cluster.node.load.runs import NodeRuns
from quorate.cluster.node.members.cluster_version import VersionTable
from quorate.cluster.node.members.last_will import LastWill
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.members.vote_keeper import VoteKeeper
from quorate.cluster.node.monitoring.ledger_directory import LedgerDirectory
from quorate.cluster.node.monitoring.views import NodeViews
from quorate.cluster.node.ordering.order_keeper import OrderKeeper
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.partitions.drain import Drain
from quorate.cluster.node.partitions.partition_keeper import PartitionKeeper
from quorate.cluster.node.partitions.partitions_table import PartitionsTable
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.queues.backlog_tracker import BacklogTracker
from quorate.cluster.node.queues.local_tasks import LocalTasks
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.waiting_tasks import WaitingTasks
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.node.schedules.scheduler import ScheduleRunner
from quorate.cluster.node.schedules.schedules import Schedules
from quorate.cluster.node.schedules.schedules_table import SchedulesTable
from quorate.cluster.node.submitting.aliases import AliasTable
from quorate.cluster.node.submitting.debounced_submits import DebouncedSubmits
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.task_status.doubts import Doubts
from quorate.cluster.node.task_status.finish_waits import FinishWaits
from quorate.cluster.node.task_status.jobs import Jobs
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.node.task_status.task_inspector import TaskInspector
from quorate.cluster.node.task_status.task_reports import TaskReports
from quorate.cluster.node.task_status.tasks import NodeTasks
from quorate.cluster.node.topics.deletion_audit import DeletionAudit
from quorate.cluster.node.topics.lost_dependencies import LostDependencies
from quorate.cluster.node.topics.topic_chores import TopicChores
from quorate.cluster.node.topics.topics_owner import TopicOwnership
from quorate.cluster.node.topics.upgrade import Upgrade, has_legacy_topics
from quorate.cluster.values.log.topics import all_topics, dead_topic, keyed_topics, owner_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.watched_thread import Failed
from quorate.consensus import ConsensusError, KeyService, SyncMode, TlsFiles
from quorate.executor import Executor, Guarantee, Outcome
from quorate.executor.internal_api import LogForm

FLUSH_S = 2.0  # timeout for flushing the ledger to disk before Kafka offsets are committed
LEAVE_S = 6.0  # timeout for handing over the partitions


class Service(Protocol):
    """A part with threads of its own. `stop` waits for them, and is safe without `start`."""

    @property
    def start(self) -> Callable[..., None]: ...

    @property
    def stop(self) -> Callable[[], None]: ...


class Start(Enum):
    """When a service is started."""

    WITH_NODE = auto()
    TOPICS_OWNED = auto()  # only then may it change topic settings, or delete or write records
    CAUGHT_UP = auto()  # and this node's copy of the ledger is current, so tasks may be read
    SEPARATELY = auto()  # with arguments, or by a chore when it has work


class LocalParts:
    """The parts that a node has before it reaches Kafka. They include those of a `NodeContext`.

    `failed(error)` is called when a part's thread dies. `outwaits_lease` makes the ledger wait until the lease of this
    node's previous session has ended.
    """

    def __init__(
        self, settings: NodeSettings, why_not_ready: Callable[[], str], failed: Failed, *, outwaits_lease: bool
    ) -> None:
        self.settings, self.why_not_ready, self.failed = settings, why_not_ready, failed
        self.is_closing = threading.Event()  # set when the node is stopping, and its tasks have ended
        self.limits = LimitsInForce(settings.max_backlog_s)
        self.labels = ClusterLabels(settings.listen, failed=failed)
        self.schedules_changed = threading.Event()
        self.schedules = SchedulesTable(self.schedules_changed.set)
        self.cancels, self.orders, self.aliases = CancelsTable(), OrderTable(), AliasTable()
        self.version, self.partitions, self.permits = VersionTable(), PartitionsTable(), PermitsTable()
        self.inbox, self.reports = FlowInbox(), TaskReports()
        self.ledger = KeyService(
            settings.listen,
            settings.peers,
            settings.data_dir / "ledger",
            cluster=settings.cluster,
            sync=SyncMode(settings.sync),
            tls=None if settings.tls_dir is None else TlsFiles.of_node(settings.tls_dir, settings.listen),
            insecure=settings.insecure,
            joining=settings.join,
            tables=[
                self.limits.table,
                self.labels.table,
                self.schedules,
                self.cancels,
                self.version,
                self.partitions,
                self.orders,
                self.orders.bursts,
                self.permits,
                self.permits.pauses,
                self.aliases,
            ],
            on_failure=failed,
            bind=settings.bound(settings.listen),
            outwait_previous_session=outwaits_lease,
        )
        self.executor = Executor(
            sources=sources_of(settings),
            workers=settings.workers,
            on_outcomes=self._ended,
            on_done=self._done,
            on_run_times=self.inbox.ran,
            on_costs=self.inbox.corrected,
            on_capacity=self.inbox.wake,
            on_progress=self.reports.progressed,
            on_output=self.reports.printed,
            guarantee=Guarantee(settings.guarantee),
            task_log=LogForm(settings.log),
            worker_memory_mb=settings.worker_memory_mb,
            memory_mb=settings.memory_mb,
            gather_gap_s=GATHER_GAP_S,
        )
        self.handlers = NodeHandlers(settings, self.executor, failed=failed)
        self.others = OtherNodes(self.ledger)

    # The executor's callbacks. `_done` receives the tasks that returned None without output, and `_ended` the rest.
    def _ended(self, outcomes: list[Outcome]) -> None:
        self.reports.ended(outcomes)
        self.inbox.ended(outcomes)

    def _done(self, keys: list[int]) -> None:
        self.reports.done(keys)
        self.inbox.done(keys)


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

        def is_voter() -> bool:
            return settings.listen in ledger.members()

        # If the ledger is flushed only periodically, an offset commit must wait until its tasks' outcomes are on disk.
        flushes_periodically = SyncMode(settings.sync) is SyncMode.INTERVAL
        flushes = FlushBarrier(partial(ledger.flush_future, timeout_s=FLUSH_S) if flushes_periodically else None)

        upgrade = Upgrade(ledger, core.version, failed)

        # Notices replaced topics, and collects the problems with Kafka.
        self._watch = watch = TopicWatch(kafka, [*all_topics(prefix), owner_topic(prefix)], failed)

        # Three Kafka producers: `prompt` for single submits, `bulk` for bulk submits, and `durable` for records that
        # all replicas must acknowledge. `name` labels a producer's thread.
        new_producer = partial(TaskProducer, kafka, problems=watch.problems, topics=keyed_topics(prefix))
        prompt = new_producer(acks=settings.acks, name="prompt", linger_ms=PROMPT_LINGER_MS)
        bulk = new_producer(acks=settings.acks, name="tasks", partition_counts_from=prompt)
        durable = new_producer(acks="all", name="results", linger_ms=PROMPT_LINGER_MS)
        self._producers = (bulk, prompt, durable)
        watch.on_replaced += [producer.renew for producer in self._producers]
        watch.on_rotated += [producer.renew for producer in self._producers]

        # Nothing in the topics is read or changed before it is certain that they belong to this cluster.
        self._ownership = TopicOwnership(
            core,
            durable,
            on_owned=partial(self._start, Start.TOPICS_OWNED),
            on_caught_up=self._start_reading,  # called next, once this node's copy of the ledger is current
            watch=watch,
        )

        self._audit = DeletionAudit(settings, ledger, durable, self._ownership.kafka_client, watch)

        # 1. The parts that run tasks.
        history_buffer = HistoryBuffer(is_enabled=settings.history_mb > 0)
        shared_consumer = self._ownership.kafka_client  # lets the scanner close its own consumer while it is idle
        self._scanner = scanner = LogScanner(
            kafka, prefix, core.inbox, flushes, producer=durable, failed=failed, monitor=shared_consumer, watch=watch
        )
        self._flow = flow = FlowThread(core, scanner, durable, core.inbox, history_buffer)
        is_replaced = partial(is_record_replaced, ledger, core.orders.bursts)
        self._delayer = Delayer(
            core,
            durable,
            flow,
            flushes=flushes,
            watch=watch,
            is_refused=lambda handler: handler in self.api.submits.cluster_backlog().filling,
            is_replaced=is_replaced,
        )
        self._partition_keeper = PartitionKeeper(
            core,
            core.partitions,
            core.version,
            scanner,
            [self._delayer],
            is_new_cluster=not has_legacy_topics(settings),
        )
        self._drain = Drain(core, flow, self._partition_keeper)
        self._results = ResultReader(
            settings,
            durable,
            is_voter=is_voter,
            first_unissued_key=partial(_first_unissued_key, ledger),
            failed=failed,
            watch=watch,
        )

        # 2. The parts that answer API requests.
        # Remembers remote workers' handlers across a restart, so that submits are accepted before a worker connects.
        absent = AbsentHandlers(settings.data_dir, executor.handlers)
        guarantee = Guarantee(settings.guarantee)
        known = KnownHandlers(
            executor.handlers, core.others.directory, limits.rules, lambda: absent.day_by_handler, guarantee
        )
        debounced = DebouncedSubmits(
            prefix, ledger, durable, core.orders.bursts, core.others, lambda: core.cancels.state.unwanted, limits.rules
        )
        submits = Submits(
            Routes(prefix, known, core.labels.lane_for, limits.max_backlog_s),
            ledger,
            bulk,
            prompt,
            durable,
            may_issue_keys=self._ownership.is_confirmed.wait,
            older_than=core.others.older_than,
            debounced=debounced,
        )
        self._history = TaskHistory(
            kafka, prefix, prompt, history_buffer, node=settings.name, is_kept=settings.history_mb > 0
        )
        delay_lookup = DelayLookup(kafka, prefix, is_replaced, watch)  # finds delayed tasks by ID
        delayed = DelayedTasks(kafka, prefix, ledger, is_replaced)  # lists them by due time
        dead = DeadTasks(kafka, dead_topic(prefix), ledger, self._results, submits, durable, core.others)
        stored_tasks = StoredTasks(kafka, prefix)  # finds the Kafka records of unfinished tasks
        doubts = Doubts(ledger, stored_tasks, flow.envelope, durable, prefix)  # lists and resolves tasks in doubt
        changes = OperatorChanges(
            ledger,
            limits,
            core.others,
            core.permits.pauses,
            lambda: core.permits.clock.read(time.monotonic(), wall_clock_ms()),
        )
        missing = MissingHandlers(  # reports the tasks that wait for a handler that no node has
            core.others, changes, local_handlers=executor.handlers, rules=limits.rules, backlog=submits.cluster_backlog
        )
        run_statistics = NodeRuns(
            settings.name, executor, submitted=submits.stored_counts, retried=self._flow.retried, dead=self._flow.died
        )
        scheduler = ScheduleRunner(  # creates the tasks of schedules when they are due
            settings.listen, core.schedules, core.schedules_changed, ledger, submits, durable, failed=failed
        )
        waiters = FinishWaits(ledger.executed, core.is_closing, failed)

        def ledger_changed() -> None:
            waiters.ledger_changed()
            flow.ledger_changed()

        ledger.on_change = ledger_changed
        task_states = NodeTasks(  # answers queries about tasks' states and results
            core,
            self._flow,
            self._results,
            core.reports,
            delay_lookup,
            waiters=waiters,
            loss=lambda: self._ownership.loss,  # describes an earlier ledger that was lost, if any
        )
        backlog = BacklogTracker(core, submits, partition_count=lambda: scanner.task_partitions)
        local_tasks = LocalTasks(settings.name, prefix, flow, executor)
        # Asks the other nodes for their tasks, and answers the same query from them.
        peer_queries = PeerQueries(core, local_tasks.reply)
        jobs = Jobs(settings, ledger, self._results)
        parts_with_counters = (flow, submits, dead, doubts, scheduler, scanner, missing, self._history)
        self.api = ApiComponents(
            ledger=ledger,
            ledger_directory=LedgerDirectory(
                settings.data_dir / "ledger", settings.listen, ledger.leader, self._ownership.is_owned.is_set
            ),
            topic_ownership=self._ownership,
            submits=submits,
            aliases=core.aliases,
            tasks=task_states,
            explanations=TaskInspector(
                core,
                flow,
                task_states,
                delay_lookup,
                stored_tasks,
                self._history,
                submits,
                peer_queries,
                jobs,
                deletions=self._audit.since_key,
            ),
            cancels=Cancels(settings.name, ledger, core.cancels, self._history),
            jobs=jobs,
            dead=dead,
            delayed=delayed,
            doubts=doubts,
            history=self._history,
            views=NodeViews(
                core,
                flow,
                submits,
                why_not_ready=core.why_not_ready,
                counted=parts_with_counters,
                drain=self._drain,
                problems=lambda: [*watch.problems.current(), *self._audit.problems()],
                loss=lambda: self._ownership.loss,
            ),
            runs=run_statistics,
            changes=changes,
            handlers=core.handlers,
            missing=missing,
            upgrade=upgrade,
            schedules=Schedules(ledger, core.schedules, submits),  # adds, changes and lists schedules
            backlog=backlog,
            peers=peer_queries,
            waiting=WaitingTasks(kafka, prefix, ledger),
            early=EarlyRuns(prefix, ledger, delay_lookup, durable),
            partition_count=lambda: scanner.task_partitions,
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
        self._lost_dependencies = LostDependencies(core, flow, self._results, self._audit)
        watch.on_replaced.append(self._lost_dependencies.topics_replaced)
        topic_chores = TopicChores(core, settled, self._ownership, watch, self._audit, self._lost_dependencies)
        # Obtains this node's shares of the handlers' cluster-wide concurrency and rate limits.
        cluster_limit_shares = SharedTotals(limits, ledger, executor, flow, failed=failed)
        purged_delays = PurgedDelays(core, delay_lookup, delayed, self._history)
        delay_indexer = DelayIndexer(delay_lookup, failed)
        chores = (
            cluster_limit_shares.start_if_needed,
            lambda: scheduler.start_if_needed() if self._ownership.is_confirmed.is_set() else None,
            self._drain.apply,
            doubts.watch,
            delay_lookup.close_if_idle,
            run_statistics.sample,
            self._history.store,
            lambda: core.handlers.set_disabled(limits.state().paused_names(Kind.SOURCE)),
            # Reports this process's death promptly. Remote workers would outlive it, so their leases must expire.
            *(() if settings.workers_listen else [LastWill(settings.listen, ledger, executor, tls).renew]),
            VoteKeeper(ledger, settings.replace_after_s).update,  # replaces long-absent Raft voters
            OrderKeeper(ledger, core.orders).propose,  # cleans up the table of ordered tasks
            lambda: purged_delays.start_if_needed() if self._ownership.is_confirmed.is_set() else None,
            lambda: delay_indexer.start_if_needed(backlog.delayed) if is_voter() else None,
        )
        housekeeping = Housekeeping(core, absent, flow, core.reports, backlog, topic_chores, dead, chores)

        # Services are started in this order, and stopped in reverse: first those that use the executor.
        self._services: dict[Service, Start] = {
            watch: Start.WITH_NODE,
            self._results: Start.TOPICS_OWNED,
            topic_chores: Start.TOPICS_OWNED,
            scanner: Start.CAUGHT_UP,
            flow: Start.SEPARATELY,
            self._delayer: Start.CAUGHT_UP,
        }
        self._dispatch_services: dict[Service, Start] = {
            **dict.fromkeys((delay_indexer, purged_delays, cluster_limit_shares, scheduler), Start.SEPARATELY),
            **dict.fromkeys((peer_queries, upgrade, housekeeping, self._ownership), Start.WITH_NODE),
        }

    def start(self) -> None:
        """Start the parts that do not touch the topics. `TopicOwnership` starts the others later."""
        self.is_started = True
        self._drain.apply()  # the node may have been drained before it restarted
        self._flow.start(self._delayer, self._partition_keeper)
        self._start(Start.WITH_NODE)

    def _start(self, now: Start) -> None:
        for service, when in (self._services | self._dispatch_services).items():
            if when is now:
                service.start()

    def _start_reading(self, lost_below: int) -> None:
        """Start consuming tasks. If an earlier ledger was lost, the task IDs under `lost_below` came from it."""
        self._flow.lose_ledger(lost_below)  # only records the boundary
        self._lost_dependencies.lose_ledger(lost_below)
        self._audit.audit_before_reading()
        self._start(Start.CAUGHT_UP)
        self._partition_keeper.start()  # it outlives the services, to hand over their partitions

    def why_not_ready(self) -> str:
        """Return why this node is not ready, or "" if it is.

        A Kafka outage does not count, because it would make all nodes unready together.
        """
        if self._watch.refusal:
            return self._watch.refusal
        if self._ownership.is_rebuilding:
            return "it is rebuilding a lost ledger from Kafka"
        if not self._ownership.is_confirmed.is_set():
            return "it is waiting for a quorum to confirm that this cluster owns the Kafka topics"
        return self._scanner.refusal or self._delayer.trouble or self._partition_keeper.trouble

    def stop_dispatching(self) -> None:
        """Stop the parts that use the executor, and offer it no more tasks."""
        self._flow.stop_running()
        for service in reversed(self._dispatch_services):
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
        for service in reversed(self._services):
            service.stop()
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
