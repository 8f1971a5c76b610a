"""Starts and stops the parts of a node that need Kafka.

`Parts.start` does not start them all. Its thread `startup` first confirms that the Kafka topics belong to this cluster,
and then starts the parts that use the topics.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from enum import Enum, auto
from typing import Protocol

from quorate.cluster.node.dead_letters.settled_records import SettledRecords
from quorate.cluster.node.delays.delay_lookup import DelayIndexer
from quorate.cluster.node.delays.purged_delays import PurgedDelays
from quorate.cluster.node.housekeeping import Housekeeping
from quorate.cluster.node.limits.limit_commands import Kind
from quorate.cluster.node.limits.shared_totals import SharedTotals
from quorate.cluster.node.members.last_will import LastWill
from quorate.cluster.node.members.vote_keeper import VoteKeeper
from quorate.cluster.node.ordering.order_keeper import OrderKeeper
from quorate.cluster.node.parts.api_parts import ApiParts
from quorate.cluster.node.parts.kafka_parts import KafkaParts
from quorate.cluster.node.parts.local_parts import LocalParts
from quorate.cluster.node.parts.running_parts import RunningParts
from quorate.cluster.node.topics.lost_dependencies import LostDependencies
from quorate.cluster.node.topics.topic_chores import TopicChores
from quorate.cluster.values.log.topics import dead_topic
from quorate.cluster.values.timings import RECORDING_S
from quorate.cluster.watched_thread import WatchedThread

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


class BackgroundParts:
    """Constructs the parts that do periodic background work."""

    def __init__(self, local: LocalParts, kafka: KafkaParts, running: RunningParts, api: ApiParts) -> None:
        settings, ledger, executor, limits = local.settings, local.ledger, local.executor, local.limits
        components, watch, is_confirmed = api.components, kafka.watch, kafka.ownership.gate.is_confirmed
        settled = SettledRecords(  # deletes old dead-letter records that were retried or discarded
            settings.kafka_access,
            dead_topic(settings.prefix),
            outcome_of=lambda key: ledger.outcome(key) or "",
            is_settled=running.results.is_settled,
            watch=watch,
        )
        self.lost_dependencies = LostDependencies(local, running.flow, running.results, kafka.audit)
        watch.on_replaced.append(self.lost_dependencies.topics_replaced)
        self.topic_chores = TopicChores(
            local, settled, kafka.ownership, watch, kafka.audit, self.lost_dependencies, components.delayed
        )
        # Obtains this node's shares of the handlers' cluster-wide concurrency and rate limits.
        self.limit_shares = SharedTotals(limits.own, ledger, executor, running.flow.own, failed=local.failed)
        self.purged_delays = PurgedDelays(local, api.delay_lookup, components.delayed, api.cancelled_records.record)
        self.delay_indexer = DelayIndexer(api.delay_lookup, local.failed)
        chores = (
            self.limit_shares.start_if_needed,
            lambda: api.scheduler.start_if_needed() if is_confirmed.is_set() else None,
            running.drain.apply,
            components.doubts.watch,
            api.delay_lookup.close_if_idle,
            lambda: api.log_reader.upkeep(is_voter=local.is_voter()),
            components.runs.sample,
            components.history.store,
            lambda: local.handlers.set_disabled(limits.state().paused_names(Kind.SOURCE)),
            # Reports this process's death promptly. Remote workers would outlive it, so their leases must expire.
            *(() if settings.workers_listen else [LastWill(settings, ledger, executor).renew]),
            VoteKeeper(ledger, settings.replace_after_s).update,  # replaces long-absent Raft voters
            OrderKeeper(ledger, local.orders).propose,  # cleans up the table of ordered tasks
            lambda: self.purged_delays.start_if_needed() if is_confirmed.is_set() else None,
            lambda: self.delay_indexer.start_if_needed(components.backlog.delayed) if local.is_voter() else None,
        )
        self.housekeeping = Housekeeping(local, running.flow, api, self.topic_chores, chores)


class Parts:
    """The parts that need Kafka. The argument `local` holds the parts that the node has already built without Kafka.

    Shutdown has three steps:

    1. Call `stop_dispatching`.
    2. Stop the executor. That blocks while tasks finish, so another thread may call `hand_over` in the meantime.
    3. Call `await_outcomes`, and then `stop`, which also hands over the partitions if that has not happened yet.
    """

    def __init__(self, local: LocalParts) -> None:
        self.is_started = False
        self._workers = local.workers
        self._kafka = kafka = KafkaParts(local)
        self._running = running = RunningParts(local, kafka, is_refused=self._is_refused)
        api = ApiParts(local, kafka, running)
        self.api = api.components
        self._log_writer, self._log_reader = local.logs, api.log_reader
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
            api.cancelled_records: Start.SEPARATELY,
            background.limit_shares: Start.SEPARATELY,
            api.scheduler: Start.SEPARATELY,
            api.needed_results: Start.CAUGHT_UP,
            self.api.peers: Start.WITH_NODE,
            kafka.legacy_migration: Start.CAUGHT_UP,
            background.housekeeping: Start.WITH_NODE,
            WatchedThread("startup", self._start_up, local.failed, kafka.ownership.stopping.set): Start.WITH_NODE,
            local.broadcasts: Start.WITH_NODE,
        }

    def _is_refused(self, handler: str) -> bool:
        return handler in self.api.submits.routes.cluster_backlog().filling

    def start(self) -> None:
        """Start the parts that do not touch the topics. `_start_up` starts the others later."""
        self.is_started = True
        self._running.drain.apply()  # the node may have been drained before it restarted
        self._running.start_flow()
        self._start(Start.WITH_NODE)

    def _start(self, now: Start) -> None:
        for service, when in (self._services | self._dispatch_services).items():
            if when is now:
                service.start()

    def _start_up(self) -> None:
        """Start each part as soon as it is safe. This waits for Kafka and for a quorum."""
        ownership = self._kafka.ownership
        if not ownership.claim():
            return
        self._start(Start.TOPICS_OWNED)
        if (loss := ownership.catch_up()) is None:
            return
        # The key ceiling is raised next. A node that sees the new one before this announcement skips keys needlessly.
        self._background.housekeeping.announce_resumed()
        self._running.flow.own.tasks.life.lose_ledger(loss)
        self._background.lost_dependencies.lose_ledger(loss.below)
        self._kafka.audit.audit_before_reading()
        self._start(Start.CAUGHT_UP)
        self._running.partition_keeper.start()  # it outlives the services, to hand over their partitions
        self._running.accept_workers(loss)
        ownership.confirm()

    def why_not_ready(self) -> str:
        """Return why this node is not ready, or "" if it is.

        A Kafka outage does not count, because it would make all nodes unready together.
        """
        if self._kafka.watch.refusal:
            return self._kafka.watch.refusal
        if self._kafka.ownership.is_rebuilding:
            return "it is rebuilding a lost ledger from Kafka"
        if not self._kafka.ownership.gate.is_confirmed.is_set():
            return "it is waiting for a quorum to confirm that this cluster owns the Kafka topics"
        return self._running.scanner.refusal or self._running.delayer.trouble or self._running.partition_keeper.trouble

    def stop_dispatching(self) -> None:
        """Stop the parts that use the executor, offer it no more tasks, and send the workers to other nodes."""
        self._running.flow.own.stop_running()
        self._workers.stop()
        for service in reversed(self._dispatch_services):
            service.stop()

    def hand_over(self) -> None:
        """Claim this node's running tasks in the ledger, and then pass its partitions to the other nodes."""
        self._running.partition_keeper.leave(LEAVE_S)

    def await_outcomes(self, least_s: float, until_s: float, interrupt_when: Callable[[], bool]) -> list[int]:
        """Wait for the outcomes of the finished runs to be recorded, and return the keys of those that are not.

        If `until_s` is infinite, the wait lasts at most `RECORDING_S`, and ends when the node loses its quorum.
        """
        self._log_writer.flush()  # it may be holding outcomes
        keeper, default_s = self._running.partition_keeper, time.monotonic() + RECORDING_S

        def is_patient() -> bool:
            deadline = until_s if until_s < math.inf else 0.0 if keeper.is_cut_off else default_s
            return not interrupt_when() and time.monotonic() < deadline

        return self._running.flow.drain(least_s, is_patient)

    def stop(self) -> None:
        """Hand over the partitions and stop the remaining parts."""
        self.hand_over()
        for service in reversed(self._services):
            service.stop()
        self.api.history.store()
        self._log_writer.stop()
        self._log_reader.stop()
        self.stop_producers()
        self._kafka.ownership.heartbeat.stop()
        self._running.partition_keeper.stop()

    def stop_producers(self) -> None:
        """Stop the producers. Unlike the other parts, they run from construction, even if `start` is never called."""
        self._kafka.stop_producers()
