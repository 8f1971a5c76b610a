"""Constructs the parts that answer API requests."""

from __future__ import annotations

import time

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.node.cancels.cancels import Cancels
from quorate.cluster.node.dead_letters.dead import DeadTasks
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.delays.early_runs import EarlyRuns
from quorate.cluster.node.handlers.absent_handlers import AbsentHandlers
from quorate.cluster.node.handlers.missing_handlers import MissingHandlers
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.load.runs import NodeRuns
from quorate.cluster.node.monitoring.ledger_directory import LedgerDirectory
from quorate.cluster.node.monitoring.views import NodeViews
from quorate.cluster.node.parts.kafka_parts import KafkaParts
from quorate.cluster.node.parts.local_parts import LocalParts
from quorate.cluster.node.parts.running_parts import RunningParts
from quorate.cluster.node.queues.backlog_tracker import BacklogTracker
from quorate.cluster.node.queues.local_tasks import LocalTasks
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.waiting_tasks import WaitingTasks
from quorate.cluster.node.schedules.scheduler import ScheduleRunner
from quorate.cluster.node.schedules.schedules import Schedules
from quorate.cluster.node.search.task_search import TaskSearch
from quorate.cluster.node.submitting.alias_keeper import AliasKeeper
from quorate.cluster.node.submitting.debounced_submits import DebouncedSubmits
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.node.submitting.local_keys import Layout, LocalKeys
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.task_logs.log_reader import LogReader
from quorate.cluster.node.task_status.cancelled_records import CancelledRecords
from quorate.cluster.node.task_status.doubts import Doubts
from quorate.cluster.node.task_status.finish_waits import FinishWaits
from quorate.cluster.node.task_status.jobs import Jobs
from quorate.cluster.node.task_status.log_queries import LogQueries
from quorate.cluster.node.task_status.needed_results import NeededResults
from quorate.cluster.node.task_status.retry_checks import RetryChecks
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.node.task_status.task_inspector import TaskInspector
from quorate.cluster.node.task_status.tasks import NodeTasks
from quorate.cluster.node.workers.sites import Sites
from quorate.executor import Guarantee


class ApiParts:
    """The API's `components`, and those of their collaborators that also have periodic work."""

    def __init__(self, local: LocalParts, kafka: KafkaParts, running: RunningParts) -> None:
        settings, ledger, executor, limits = local.settings, local.ledger, local.executor, local.limits
        access, prefix = settings.kafka_access, settings.prefix
        flow, scanner = running.flow, running.scanner
        sites = Sites(settings.name, flow, executor, local.workers)
        # Remembers remote workers' handlers across a restart, so that submits are accepted before a worker connects.
        self.absent = AbsentHandlers(settings.data_dir, executor.handlers)
        aliases = AliasKeeper(settings.listen, ledger, local.aliases, local.failed)
        submits = _submits(local, kafka, self.absent, aliases)
        routes, gate = submits.routes, kafka.ownership.gate
        history = TaskHistory(
            access,
            prefix,
            kafka.producers.prompt,
            running.history_buffer,
            node=settings.name,
            is_kept=settings.history_mb > 0,
            of_workers=local.workers.take_histories,
        )
        self.delay_lookup = DelayLookup(access, prefix, running.is_replaced, kafka.watch)  # finds delayed tasks by ID
        delayed = DelayedTasks(access, prefix, ledger, running.is_replaced)  # lists them by due time
        dead = DeadTasks(settings, ledger, running.results, submits, kafka.producers.durable, local.others, aliases)
        stored_tasks = StoredTasks(access, prefix)  # finds the Kafka records of unfinished tasks
        self.cancelled_records = CancelledRecords(
            history, self.delay_lookup, StoredTasks(access, prefix), routes.known.hidden, local.failed
        )
        doubts = Doubts(ledger, stored_tasks, sites.envelope, kafka.producers.durable, prefix)
        changes = OperatorChanges(
            ledger, limits, local.permits.pauses, lambda: local.permits.clock.read(time.monotonic(), wall_clock_ms())
        )
        missing = MissingHandlers(  # reports the tasks that wait for a handler that no node has
            local.others, changes, local_handlers=executor.handlers, rules=limits.rules, backlog=routes.cluster_backlog
        )
        run_statistics = NodeRuns(
            settings.name, sites.runs, submitted=submits.stored_counts, retried=sites.retried, dead=sites.died
        )
        self.scheduler = ScheduleRunner(  # creates the tasks of schedules when they are due
            settings.listen,
            local.schedules,
            local.schedules_changed,
            ledger,
            submits,
            kafka.producers.durable,
            failed=local.failed,
            older_than=local.others.older_than,
        )
        waiters = FinishWaits(ledger.executed, local.is_closing, local.failed)

        def ledger_changed() -> None:
            waiters.ledger_changed()
            flow.ledger_changed()

        ledger.on_change = ledger_changed
        task_states = NodeTasks(  # answers queries about tasks' states and results
            local, sites, running.results, local.reports, self.delay_lookup, waiters=waiters, gate=gate
        )
        self.log_reader = LogReader(settings, kafka.watch, kafka.ownership.heartbeat.client, local.failed)
        backlog = BacklogTracker(local, routes, local.catalog, partition_count=lambda: scanner.task_partitions)
        local_tasks = LocalTasks(sites, history)
        # Asks the other nodes for their tasks, and answers the same query from them.
        peer_queries = PeerQueries(local, local_tasks.reply)
        jobs = Jobs(settings, ledger, running.results, self.delay_lookup)
        self.needed_results = NeededResults(
            settings, ledger, running.results, jobs, kafka.producers.durable, local.failed
        )
        early = EarlyRuns(prefix, ledger, self.delay_lookup, kafka.producers.durable)
        parts_with_counters = (
            sites,
            submits,
            dead,
            doubts,
            self.scheduler,
            scanner,
            missing,
            history,
            local.broadcasts,
            local.logs,
        )
        self.components = ApiComponents(
            ledger=ledger,
            ledger_directory=LedgerDirectory(
                settings.data_dir / "ledger", settings.listen, ledger.leader, gate.is_owned.is_set
            ),
            gate=gate,
            owner_record=kafka.ownership.record,
            submits=submits,
            local_keys=LocalKeys(
                lambda count, timeout_s: submits.keys.reserve(count, timeout_s=timeout_s),
                lambda: _layout(local, running),
            ),
            aliases=aliases,
            tasks=task_states,
            logs=LogQueries(ledger, self.log_reader, waiters, is_kept=settings.logs_mb > 0),
            explanations=TaskInspector(
                local,
                sites,
                task_states,
                self.delay_lookup,
                stored_tasks,
                history,
                routes,
                peer_queries,
                jobs,
                deletions=kafka.audit.since_key,
            ),
            cancels=Cancels(
                settings.name,
                ledger,
                local.cancels,
                self.cancelled_records.record,
                RetryChecks(self.delay_lookup, stored_tasks, early).hasten,
            ),
            jobs=jobs,
            dead=dead,
            delayed=delayed,
            doubts=doubts,
            history=history,
            search=TaskSearch(local, task_states, peer_queries),
            views=NodeViews(
                local,
                sites,
                routes,
                counted=(*parts_with_counters, aliases),
                drain=running.drain,
                problems=lambda: [*kafka.watch.problems.current(), *kafka.audit.problems()],
                gate=gate,
            ),
            runs=run_statistics,
            changes=changes,
            handlers=local.handlers,
            missing=missing,
            schedules=Schedules(ledger, local.schedules, submits, local.others.older_than),
            backlog=backlog,
            peers=peer_queries,
            waiting=WaitingTasks(access, prefix, ledger),
            early=early,
            partition_count=lambda: scanner.task_partitions,
        )


def _layout(local: LocalParts, running: RunningParts) -> Layout | None:
    if not any(worker.is_taking for worker in local.workers.connected):
        return None
    partitions, hosts = running.scanner.task_partitions, 1 + sum(bool(each.workers) for each in local.others.connected)
    return Layout(partitions, [number for number in running.flow.summary.partitions if number < partitions], hosts)


def _submits(local: LocalParts, kafka: KafkaParts, absent: AbsentHandlers, aliases: AliasKeeper) -> Submits:
    settings, ledger, limits, prefix = local.settings, local.ledger, local.limits, local.settings.prefix
    guarantee = Guarantee(settings.guarantee)
    known = KnownHandlers(
        local.executor.handlers, local.others.directory, limits.rules, lambda: absent.day_by_handler, guarantee
    )
    debounced = DebouncedSubmits(
        prefix, ledger, kafka.producers.durable, local.orders.bursts, lambda: local.cancels.state.unwanted, limits.rules
    )
    return Submits(
        Routes(prefix, known, local.labels.lane_for, limits.max_backlog_s),
        ledger,
        kafka.producers,
        local.others,
        gate=kafka.ownership.gate,
        debounced=debounced,
        aliases=aliases,
    )
