"""Constructs the parts that a node has before it reaches Kafka."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial

from quorate.cluster.node.broadcasts.relay import BroadcastRelay
from quorate.cluster.node.cancels.cancels_table import CancelsTable
from quorate.cluster.node.flow.fresh_results import FreshResults
from quorate.cluster.node.flow.inbox import FlowInbox
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.cluster.node.handlers.handlers import NodeHandlers, sources_of
from quorate.cluster.node.handlers.labels import ClusterLabels
from quorate.cluster.node.interfaces import Links
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.members.cluster_version import VersionTable
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.members.worker_catalog import WorkerCatalog
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.partitions.partitions_table import PartitionsTable
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.schedules.schedules_table import SchedulesTable
from quorate.cluster.node.submitting.alias_repair import AliasRepair
from quorate.cluster.node.submitting.aliases import AliasTable
from quorate.cluster.node.task_logs.log_writer import LogWriter
from quorate.cluster.node.workers.hosted_workers import HostedWorkers
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.timings import GATHER_GAP_S, Timings
from quorate.cluster.watched_thread import Failed
from quorate.consensus import KeyService, SyncMode, TlsFiles
from quorate.executor import Executor, Guarantee, Outcome
from quorate.executor.internal_api import LogForm


class LocalParts:
    """The ledger with its tables, the executor, and the other parts of a `NodeContext`.

    `failed(error)` is called when a part's thread dies. `outwaits_lease` makes the ledger wait until the lease of this
    node's previous session has ended.
    """

    def __init__(
        self,
        settings: NodeSettings,
        timings: Timings,
        why_not_ready: Callable[[], str],
        failed: Failed,
        *,
        outwaits_lease: bool,
    ) -> None:
        self.settings = settings
        self.timings = timings
        self.why_not_ready = why_not_ready
        self.failed = failed
        self.is_closing = threading.Event()  # set when the node is stopping, and its tasks have ended
        self.limits = LimitsInForce(settings.max_backlog_s)
        self.catalog = WorkerCatalog(WorkersTable())
        self.labels = ClusterLabels(settings.listen, failed=failed, catalog=self.catalog)
        self.schedules_changed = threading.Event()
        self.schedules = SchedulesTable(self.schedules_changed.set)
        self.cancels = CancelsTable()
        self.orders = OrderTable()
        self.aliases = AliasTable()
        self.partitions = PartitionsTable()
        self.permits = PermitsTable()
        self.inbox = FlowInbox()
        self.reports = TaskReports()
        self.logs = LogWriter(settings.prefix, failed)
        self.result_floor: Callable[[], int] = lambda: 0  # until the result reader exists
        self.fresh_results = FreshResults(settings.result_ttl_s)
        self.ledger = KeyService(
            settings.listen,
            settings.peers,
            settings.data_dir / "ledger",
            cluster=settings.cluster,
            sync=SyncMode(settings.sync),
            tls=None if settings.tls_dir is None else TlsFiles.of_node(settings.tls_dir, settings.listen),
            insecure=settings.insecure,
            lease_s=timings.lease_s,
            joining=settings.join,
            tables=[
                self.limits.table,
                self.labels.table,
                self.schedules,
                self.cancels,
                VersionTable(),
                self.partitions,
                self.orders,
                self.orders.bursts,
                self.permits,
                self.permits.pauses,
                self.catalog.table,
                self.aliases.changes,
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
            on_log=partial(self.logs.add, settings.name),
            guarantee=Guarantee(settings.guarantee),
            task_log=LogForm(settings.log),
            worker_memory_mb=settings.worker_memory_mb,
            memory_mb=settings.memory_mb,
            gather_gap_s=GATHER_GAP_S,
        )
        self.handlers = NodeHandlers(settings, self.executor, failed=failed)
        self.others = OtherNodes(self.ledger, self.catalog)
        self.directory = self.others.directory
        self.broadcasts = BroadcastRelay(self.ledger, failed)
        self.alias_repair = AliasRepair(self.ledger, self.aliases, self.inbox, failed)
        self.links: Links = self.ledger
        self.workers = HostedWorkers(self, self.catalog)
        self.has_worker = self.workers.has_handler

    def is_voter(self) -> bool:
        return self.settings.listen in self.ledger.members()

    # The executor's callbacks. `_done` receives the tasks that returned None without a log, and `_ended` the rest.
    def _ended(self, outcomes: list[Outcome]) -> None:
        self.reports.ended(outcome.key for outcome in outcomes)
        self.logs.pass_on(outcomes, self.inbox.ended)

    def _done(self, keys: list[int]) -> None:
        self.reports.ended(keys)
        self.inbox.done(keys)
