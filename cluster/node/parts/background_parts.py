"""Constructs the parts that do periodic background work."""

from __future__ import annotations

from quorate.cluster.node.dead_letters.settled_records import SettledRecords
from quorate.cluster.node.delays.delay_indexer import DelayIndexer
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


class BackgroundParts:
    def __init__(self, local: LocalParts, kafka: KafkaParts, running: RunningParts, api: ApiParts) -> None:
        settings, ledger, executor, limits = local.settings, local.ledger, local.executor, local.limits
        components, watch, is_confirmed = api.components, kafka.watch, kafka.ownership.is_confirmed
        settled = SettledRecords(  # deletes old dead-letter records that were retried or discarded
            settings.kafka_access,
            dead_topic(settings.prefix),
            outcome_of=lambda key: ledger.outcome(key) or "",
            is_settled=running.results.is_settled,
            watch=watch,
        )
        self.lost_dependencies = LostDependencies(local, running.flow, running.results, kafka.audit)
        watch.on_replaced.append(self.lost_dependencies.topics_replaced)
        self.topic_chores = TopicChores(local, settled, kafka.ownership, watch, kafka.audit, self.lost_dependencies)
        # Obtains this node's shares of the handlers' cluster-wide concurrency and rate limits.
        self.limit_shares = SharedTotals(limits.own, ledger, executor, running.flow, failed=local.failed)
        self.purged_delays = PurgedDelays(local, api.delay_lookup, components.delayed, components.history)
        self.delay_indexer = DelayIndexer(api.delay_lookup, local.failed)
        chores = (
            self.limit_shares.start_if_needed,
            lambda: api.scheduler.start_if_needed() if is_confirmed.is_set() else None,
            running.drain.apply,
            components.doubts.watch,
            api.delay_lookup.close_if_idle,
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
        self.housekeeping = Housekeeping(
            local,
            local.workers,
            api.absent,
            running.flow,
            local.reports,
            components.backlog,
            self.topic_chores,
            components.dead,
            chores,
        )
