"""Starts and stops the parts of a node that need Kafka.

`Parts.start` does not start them all. `TopicOwnership` first confirms that the Kafka topics belong to this cluster, and
then calls back to start the parts that use the topics.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from typing import Protocol

from quorate.cluster.node.parts.api_parts import ApiParts
from quorate.cluster.node.parts.background_parts import BackgroundParts
from quorate.cluster.node.parts.kafka_parts import KafkaParts
from quorate.cluster.node.parts.local_parts import LocalParts
from quorate.cluster.node.parts.running_parts import RunningParts
from quorate.cluster.values.formats.owner_record import LedgerLoss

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


class Parts:
    """The parts that need Kafka. The argument `local` holds the parts that the node has already built without Kafka.

    Shutdown has three steps:

    1. Call `stop_dispatching`.
    2. Stop the executor. That blocks while tasks finish, so another thread may call `hand_over` in the meantime.
    3. Call `stop`, which also hands over the partitions if that has not happened yet.
    """

    def __init__(self, local: LocalParts) -> None:
        self.is_started = False
        self._workers = local.workers
        self._kafka = kafka = KafkaParts(
            local,
            on_owned=partial(self._start, Start.TOPICS_OWNED),
            on_caught_up=self._start_reading,  # called next, once this node's copy of the ledger is current
        )
        self._running = running = RunningParts(local, kafka, is_refused=self._is_refused)
        api = ApiParts(local, kafka, running)
        self.api = api.components
        self._background = background = BackgroundParts(local, kafka, running, api)

        # Services are started in this order, and stopped in reverse: first those that use the executor.
        self._services: dict[Service, Start] = {
            kafka.watch: Start.WITH_NODE,
            self.api.aliases: Start.WITH_NODE,
            local.alias_repair: Start.SEPARATELY,
            running.results: Start.TOPICS_OWNED,
            background.topic_chores: Start.TOPICS_OWNED,
            running.scanner: Start.CAUGHT_UP,
            running.flow: Start.SEPARATELY,
            running.delayer: Start.CAUGHT_UP,
        }
        self._dispatch_services: dict[Service, Start] = {
            background.delay_indexer: Start.SEPARATELY,
            background.purged_delays: Start.SEPARATELY,
            background.limit_shares: Start.SEPARATELY,
            api.scheduler: Start.SEPARATELY,
            api.needed_results: Start.CAUGHT_UP,
            self.api.peers: Start.WITH_NODE,
            kafka.topic_switch: Start.WITH_NODE,
            background.housekeeping: Start.WITH_NODE,
            kafka.ownership: Start.WITH_NODE,
            local.broadcasts: Start.WITH_NODE,
        }

    def _is_refused(self, handler: str) -> bool:
        return handler in self.api.submits.cluster_backlog().filling

    def start(self) -> None:
        """Start the parts that do not touch the topics. `TopicOwnership` starts the others later."""
        self.is_started = True
        self._running.drain.apply()  # the node may have been drained before it restarted
        self._running.start_flow()
        self._start(Start.WITH_NODE)

    def _start(self, now: Start) -> None:
        for service, when in (self._services | self._dispatch_services).items():
            if when is now:
                service.start()

    def _start_reading(self, loss: LedgerLoss) -> None:
        """Start consuming tasks. `loss` describes the last ledger that was lost."""
        # The key ceiling is raised next. A node that sees the new one before this announcement skips keys needlessly.
        self._background.housekeeping.announce_resumed()
        self._running.flow.lose_ledger(loss)
        self._background.lost_dependencies.lose_ledger(loss.below)
        self._kafka.audit.audit_before_reading()
        self._start(Start.CAUGHT_UP)
        self._running.partition_keeper.start()  # it outlives the services, to hand over their partitions
        self._running.accept_workers(loss)

    def why_not_ready(self) -> str:
        """Return why this node is not ready, or "" if it is.

        A Kafka outage does not count, because it would make all nodes unready together.
        """
        if self._kafka.watch.refusal:
            return self._kafka.watch.refusal
        if self._kafka.ownership.is_rebuilding:
            return "it is rebuilding a lost ledger from Kafka"
        if not self._kafka.ownership.is_confirmed.is_set():
            return "it is waiting for a quorum to confirm that this cluster owns the Kafka topics"
        return self._running.scanner.refusal or self._running.delayer.trouble or self._running.partition_keeper.trouble

    def stop_dispatching(self) -> None:
        """Stop the parts that use the executor, offer it no more tasks, and send the workers to other nodes."""
        self._running.flow.stop_running()
        self._workers.stop()
        for service in reversed(self._dispatch_services):
            service.stop()

    def hand_over(self) -> None:
        """Claim this node's running tasks in the ledger, and then pass its partitions to the other nodes."""
        self._running.partition_keeper.leave(LEAVE_S)

    def stop(self, marks_within_s: float) -> None:
        """Hand over the partitions and stop the remaining parts.

        Before that, wait up to `marks_within_s` for the ledger to mark the tasks that have finished.
        """
        self._running.flow.drain(marks_within_s)
        self.hand_over()
        for service in reversed(self._services):
            service.stop()
        self.api.history.store()
        self.stop_producers()
        self._kafka.ownership.leave()
        self._running.partition_keeper.stop()

    def stop_producers(self) -> None:
        """Stop the producers. Unlike the other parts, they run from construction, even if `start` is never called."""
        self._kafka.stop_producers()
