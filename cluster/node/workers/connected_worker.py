"""One connection of a worker, as its node sees it: a session, a capacity and the messages that change them."""

from __future__ import annotations

import logging
import math
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.cancels.cancels_table import CancelsTable
from quorate.cluster.node.flow.adoption import AdoptedRun
from quorate.cluster.node.flow.executor_flow import LeaderContact
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.fresh_results import FreshResults
from quorate.cluster.node.flow.inbox import FlowInbox, WorkerInbox
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.cluster.node.flow.tasks_in_flight import TasksInFlight
from quorate.cluster.node.flow.worker_flow import WorkerFlow
from quorate.cluster.node.handlers.labels import ClusterLabels
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.interfaces import Links
from quorate.cluster.node.limits.executor_limits import ExecutorLimits
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.limits.shared_totals import SharedTotals
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.members.workers_table import Registration
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.task_logs.log_writer import LogWriter, NodeLogs
from quorate.cluster.node.workers.connection import Connection
from quorate.cluster.node.workers.executor_proxy import ExecutorProxy
from quorate.cluster.node.workers.worker_load import WorkerLoad, WorkerTotals
from quorate.cluster.values.argument_text import hidden_by
from quorate.cluster.values.formats.owner_record import LedgerLoss
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.timings import Timings
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.manifest import Manifest
from quorate.cluster.watched_thread import Failed
from quorate.consensus import ConsensusError
from quorate.consensus.guest_ledger import GuestLedger
from quorate.executor import Handler, Label

GOODBYE_S = 3.0  # for each step of recording a worker's last outcomes and closing its session
ASK_AGAIN_S = 300.0  # after a worker has declined to move
SILENT_BEATS = 3  # a worker that has missed this many beats may be dead, and gets no more tasks

_log = logging.getLogger(__name__)


class Host(NamedTuple):
    """The parts of a node that its workers share."""

    context: NodeContext
    flow: FlowThread
    inbox: FlowInbox
    reports: TaskReports
    logs: LogWriter
    totals: WorkerTotals
    producer: TaskProducer
    contact: LeaderContact
    loss: LedgerLoss


class Attachment(NamedTuple):
    """A worker that the ledger has accepted. `asked_s` is when that was proposed, from which its lease counts."""

    hello: protocol.Hello
    asked_s: float
    registration: Registration
    manifest: Manifest
    ledger: GuestLedger
    runs: Sequence[AdoptedRun]


@dataclass(slots=True, kw_only=True)
class _WorkerContext:
    """The `FlowContext` of a worker."""

    settings: NodeSettings
    timings: Timings
    ledger: GuestLedger
    executor: ExecutorProxy
    links: Links
    has_worker: Callable[[str], bool]
    directory: Callable[[], HandlerDirectory]
    limits: LimitsInForce
    labels: ClusterLabels
    others: OtherNodes
    cancels: CancelsTable
    orders: OrderTable
    permits: PermitsTable
    result_floor: Callable[[], int]
    fresh_results: FreshResults
    failed: Failed


class ConnectedWorker:
    """A worker, until it has attached elsewhere or its session has ended.

    This outlives the connection, so that the node records the outcomes that it has and acknowledges cancellations.

    Attributes:
        is_broken: Whether the work for it has raised an exception. That ends only its connection.
    """

    def __init__(self, host: Host, attachment: Attachment, connection: Connection) -> None:
        node, hello, self._ledger = host.context, attachment.hello, attachment.ledger
        self.name, self.version, self.since_ms = hello.name, hello.version, wall_clock_ms()
        self.registration, self.manifest = attachment.registration, attachment.manifest
        self.handlers: Mapping[str, Handler] = attachment.manifest.handlers
        self.is_broken = self.is_leaving = self._has_said_goodbye = False
        self._beats: deque[tuple[int, float]] = deque(maxlen=1)
        self.load = WorkerLoad(self.handlers, host.totals)
        self.inbox = WorkerInbox(host.inbox.wake)
        self.history = HistoryBuffer(
            lambda name: hidden_by(self.handlers.get(name)), is_enabled=node.settings.history_mb > 0
        )
        logs = NodeLogs(host.logs, hello.name)
        self.executor = ExecutorProxy(
            self.handlers, self.registration, hello.revision, connection, self.inbox, host.reports, logs
        )
        self._host = host
        self._connection = connection
        self._attachment = attachment._replace(runs=())
        self._labels: Sequence[Label] | None = None
        self._next_move_s = 0.0 if hello.revision else math.inf
        context = _WorkerContext(
            settings=replace(node.settings, name=hello.name, listen=f"worker-{self.registration.session}"),
            timings=node.timings,
            ledger=self._ledger,
            executor=self.executor,
            links=node.links,
            has_worker=lambda _: False,
            directory=node.others.directory_with_own,
            limits=node.limits,
            labels=node.labels,
            others=node.others,
            cancels=node.cancels,
            orders=node.orders,
            permits=node.permits,
            result_floor=node.result_floor,
            fresh_results=node.fresh_results,
            failed=self._failed,
        )
        shared = host.flow.shared
        tasks = TasksInFlight(context, host.producer, self.inbox, self.history, host.flow.in_flight, shared.waits)
        tasks.adopt_interrupted(hello.interrupted)
        tasks.life.lose_ledger(host.loss)
        self.executor.life = tasks.life
        self.executor.adopt(run.ticket.key for run in attachment.runs)
        self.flow = WorkerFlow(context, shared, tasks, self.inbox, proxy=self.executor, adopted=attachment.runs)
        self.flow.contact = self
        self.flow.heard_s = time.monotonic()
        self._limits = ExecutorLimits()
        self._shares = SharedTotals(self._limits, self._ledger, self.executor, self.flow, failed=self._failed)
        adopted = [run.ticket.key for run in attachment.runs]
        session = self._ledger.session, node.timings.lease_s
        self.executor.send(protocol.Welcome(node.settings.name, *session, adopted, protocol.REVISION))

    def start(self) -> None:
        self._ledger.leased_until_s = self._attachment.asked_s + self._host.context.timings.lease_s
        if self._attachment.hello.is_leaving:
            self._leave()
        self._limits.apply(self.executor, self._host.context.limits.table.state)
        self.follow_cluster()
        self._host.flow.add(self.flow)

    def stop(self, why: str, *, may_be_running: bool) -> None:
        if self._has_said_goodbye:
            self._connection.finish()
        self._connection.close(why)
        self.flow.end(may_be_running=may_be_running)
        self._shares.stop()

    def _failed(self, error: BaseException) -> None:
        _log.error("worker_flow_broke worker=%s", self.name, exc_info=error)
        self.is_broken = True

    @property
    def has_said_goodbye(self) -> bool:
        return self._has_said_goodbye

    @property
    def is_connected(self) -> bool:
        return not self._connection.why_closed

    @property
    def is_taking(self) -> bool:
        return self.is_connected and not (self.is_leaving or self.flow.is_drained or self.is_silent)

    @property
    def is_silent(self) -> bool:
        beat_s = self._host.context.timings.lease_s / protocol.BEATS_PER_LEASE
        return time.monotonic() >= self.flow.heard_s + SILENT_BEATS * beat_s

    @property
    def is_cut_off(self) -> bool:
        return self._host.contact.is_cut_off or self.is_silent or time.monotonic() >= self._ledger.leased_until_s

    def follow_cluster(self) -> None:
        """Pass on the operators' limits and the cluster's labels, if they have changed."""
        context = self._host.context
        if (state := context.limits.table.state) is not self._limits.state():
            self._limits.apply(self.executor, state)
        if self.is_connected:
            self._shares.start_if_needed()
        if (labels := context.labels.routing) is not self._labels:
            self._labels = labels
            self.executor.send(protocol.Tell([label for label in labels if label.handler in self.handlers]))

    @property
    def may_move(self) -> bool:
        return self.is_taking and time.monotonic() >= self._next_move_s

    def ask_to_move(self, api: str) -> None:
        self._next_move_s = time.monotonic() + ASK_AGAIN_S
        self.executor.send(protocol.Move(api))

    def take_beat(self) -> tuple[int, float] | None:
        """Return the number of a `Beat` that is new since the last call, and when it arrived."""
        return self._beats.pop() if self._beats else None

    def renewed(self, beat: int, arrived_s: float) -> None:
        ledger = self._ledger
        ledger.leased_until_s = max(ledger.leased_until_s, arrived_s + self._host.context.timings.lease_s)
        self.executor.send(protocol.Lease(beat))

    def receive(self, message: protocol.FromWorker) -> None:
        """Handle a message that follows the `Welcome`."""
        match message:
            case protocol.Report():
                self.executor.reported(message)
            case protocol.Beat(number=number, status=status):
                self.flow.heard_s = time.monotonic()
                self._beats.append((number, self.flow.heard_s))
                self.load.update(status)
            case protocol.Echo():
                if not self._host.contact.is_cut_off:
                    self.executor.send(message)
            case protocol.Reply():
                self.executor.answered(message)
            case protocol.Leaving():
                self._leave()
            case protocol.Goodbye(status=status):
                self.load.update(status)
                self._close_session()
            case _:
                self.disconnect(f"the worker has sent an unexpected {type(message).__name__}")

    def disconnect(self, why: str) -> None:
        self._leave()
        self._connection.close(why)
        self._shares.stop(0.0)  # its shares stay as they are, because the worker may still be using them

    def _leave(self) -> None:
        """Give back the tasks that have not been sent to the worker, and take no more."""
        if not self.is_leaving:
            self.is_leaving = self.executor.is_leaving = True
            self.flow.stop_running()

    def _close_session(self) -> None:
        """Record the last outcomes. If that fails, the lease expires as if the worker had died."""
        self._has_said_goodbye = True
        self._leave()
        self.flow.await_outcomes(GOODBYE_S)
        self.executor.return_all()
        if self.flow.await_outcomes(GOODBYE_S):
            try:
                self._ledger.close_session(self._ledger.session, timeout_s=GOODBYE_S)
            except ConsensusError as error:
                _log.warning("worker_session_not_closed worker=%s why=%s", self.name, error)
            else:
                self._connection.finish()
                return
        self._connection.close("its last outcomes could not be recorded in time")
