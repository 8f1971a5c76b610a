"""Constructs the parts that read and run tasks.

`LogScanner` reads the task topic and `Delayer` reads the delayed tasks, both from the partitions that `PartitionKeeper`
gives them. `FlowThread` decides which tasks start, and the executor runs them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.node.delays.delay_lookup import is_record_replaced
from quorate.cluster.node.delays.delayer import Delayer
from quorate.cluster.node.dispatch.loans.loan_messages import Writing, encode_message
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.members import features
from quorate.cluster.node.partitions.drain import Drain
from quorate.cluster.node.partitions.partition_keeper import PartitionKeeper
from quorate.cluster.node.parts.kafka_parts import KafkaParts
from quorate.cluster.node.parts.local_parts import LocalParts
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.node.workers.connected_worker import Host
from quorate.cluster.values.argument_text import hidden_by
from quorate.cluster.values.formats.owner_record import LedgerLoss
from quorate.consensus import ConsensusError, KeyService


class RunningParts:
    """`is_refused(handler)` says whether the handler's backlog is too large to accept more tasks."""

    def __init__(self, local: LocalParts, kafka: KafkaParts, *, is_refused: Callable[[str], bool]) -> None:
        settings, ledger = local.settings, local.ledger
        self.history_buffer = HistoryBuffer(
            lambda name: hidden_by(local.executor.handlers.get(name)), is_enabled=settings.history_mb > 0
        )
        self.scanner = LogScanner(
            settings.kafka_access,
            settings.prefix,
            local.alias_repair,
            kafka.flushes,
            producer=kafka.producers.durable,
            failed=local.failed,
            monitor=kafka.ownership.heartbeat.client,  # lets the scanner close its own consumer while it is idle
            watch=kafka.watch,
            tell_others=partial(_tell_of_writes, ledger),
            are_writes_told=lambda: not (ledger.away() or local.others.older_than(features.SCAN_PAUSES)),
        )
        for producer in kafka.producers:
            producer.listener = self.scanner.own_writes
        self.results = ResultReader(
            settings,
            kafka.producers.durable,
            is_voter=local.is_voter,
            first_unissued_key=partial(_first_unissued_key, ledger),
            failed=local.failed,
            watch=kafka.watch,
        )
        if settings.logs_mb:
            local.logs.open(kafka.producers.durable)
        local.result_floor = self.results.floor
        self.flow = FlowThread(local, self.scanner, kafka.producers.durable, local.inbox, self.history_buffer)
        self.is_replaced = partial(is_record_replaced, ledger, local.orders.bursts)
        self.delayer = Delayer(
            local,
            kafka.producers.durable,
            self.flow,
            flushes=kafka.flushes,
            watch=kafka.watch,
            is_refused=is_refused,
            is_replaced=self.is_replaced,
        )
        self.partition_keeper = PartitionKeeper(local, local.partitions, self.scanner, [self.delayer])
        self.drain = Drain(local, self.flow.own, self.partition_keeper)
        self._local, self._producer = local, kafka.producers.durable

    def start_flow(self) -> None:
        """Start the flow thread, and have it and the workers' flows told of the changes that they wait for."""
        local, workers = self._local, self._local.workers
        local.limits.on_change = _both(local.inbox.wake, workers.rules_changed)
        local.cancels.on_change = _both(local.inbox.wake, workers.cancels_changed)
        local.permits.on_change = _both(self.flow.own.permits_changed, workers.permits_changed)
        local.catalog.table.on_change = _both(local.limits.has_changed.set, workers.wake)  # updates the directory too
        local.ledger.on_message = self.flow.receive
        self.flow.start(self.delayer, self.partition_keeper)

    def accept_workers(self, loss: LedgerLoss) -> None:
        local = self._local
        shared = local, self.flow, local.inbox, local.reports, local.logs, local.workers.totals
        local.workers.open(Host(*shared, self._producer, self.partition_keeper, loss))


def _tell_of_writes(ledger: KeyService) -> None:
    for peer in ledger.linked():
        ledger.send(peer, encode_message(Writing()))


def _both(first: Callable[[], None], second: Callable[[], None]) -> Callable[[], None]:
    def call() -> None:
        first()
        second()

    return call


def _first_unissued_key(ledger: KeyService, timeout_s: float) -> int | None:
    """Return the lowest key that was never reserved, or None without a quorum."""
    try:
        ledger.barrier(timeout_s=timeout_s)
    except (ConsensusError, TimeoutError):
        return None
    return ledger.high_water()
