"""Makes sure that the Kafka topics belong to this cluster before the node reads or changes them.

Each cluster has a random ID (`identity.py`). It writes that ID and the addresses of its nodes to Kafka, as the *owner
record* (`owner_upkeep.py`). Its running nodes also send a heartbeat through Kafka, which shows that the topics are in use.

A starting node takes three steps, each of which allows it more:

1. `claim` ends when the owner record has this cluster's ID. The node may then store tasks. If the record has another
   ID, the node exits, unless an operator has decided that its cluster *takes over* the topics (`takeover.py`).
2. `catch_up` ends when the local ledger is current, and is not an old copy (`rollback.py`). The node may then read tasks.
3. `confirm` raises the key ceiling. The node may then issue keys.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TypeVar

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.access.access_check import LoginRefused
from quorate.cluster.kafka.topics.heartbeat import SILENCE_S, Heartbeat, has_heartbeat
from quorate.cluster.kafka.topics.legacy_topics import migrate_legacy_topics
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.members import features
from quorate.cluster.node.recovery import identity
from quorate.cluster.node.recovery.key_ceiling import has_issued_keys, start_at_random_base
from quorate.cluster.node.recovery.ledger_rebuild import LedgerRebuild
from quorate.cluster.node.recovery.markers import is_restored, mark_outdated, unmark_restored
from quorate.cluster.node.recovery.owner_upkeep import OwnerUpkeep, host_if_loopback
from quorate.cluster.node.recovery.rollback import OutdatedLedger, durable_progress, outdated_ledger, resume
from quorate.cluster.node.recovery.takeover import UNOWNED, ForeignTopics, owner_is_running, takeover_refusal
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.ledger_progress import NO_PROGRESS, LedgerProgress
from quorate.cluster.values.formats.owner_record import NO_LOSS, LedgerLoss, Owner
from quorate.consensus import ConsensusError
from quorate.log_throttle import LogThrottle

RUNNING_S = SILENCE_S + 2.0  # how long a takeover waits for the nodes of the previous owner to fall silent
RETRY_S = 0.2
VOTERS_POLL_S = 1.0  # how often a non-voting node looks whether the voters have taken over the topics

Value = TypeVar("Value")

_log = logging.getLogger(__name__)


class TopicOwnership:
    """Takes the three steps. One thread calls them in order, and each waits out an outage of Kafka or the ledger.

    Attributes:
        gate: Shows the other parts how far the node has got.
        record: The owner record.
        heartbeat: Starts in `claim`. Stop it when the node runs no more tasks.
        stopping: Set it to end the current step.
        is_rebuilding: Whether a takeover is rebuilding the ledger.
    """

    def __init__(self, context: NodeContext, producer: TaskProducer, watch: TopicWatch) -> None:
        settings = context.settings
        self._settings = settings
        self._ledger = context.ledger
        self._others = context.others
        self._producer = producer
        self._topics = TopicOwner(settings.kafka_access, settings.prefix)
        self._rebuild = LedgerRebuild(settings.kafka_access, settings.prefix, context.ledger, context.orders)
        self._has_logged_wait = False
        self._log_throttle = LogThrottle()
        self.gate = KeyGate()
        self.record = OwnerUpkeep(context, producer, watch, self._follow_record)
        node = f"{host_if_loopback([settings.listen])} {settings.listen}"
        self.heartbeat = Heartbeat(settings.kafka_access, settings.prefix, node, context.failed, watch.problems)
        self.stopping = threading.Event()
        self.is_rebuilding = False
        watch.on_replaced.append(lambda _topics: self.heartbeat.client.renew())
        watch.on_rotated.append(self.heartbeat.client.renew)

    def claim(self) -> bool:
        """Wait until the topics are this cluster's. Return False if the node stops first. Raises `ForeignTopics`.

        A restarted node has the cluster's ID on disk, so it needs no quorum for this.
        """
        if self._retry(self._own_record) is None:
            return False
        self.is_rebuilding = False
        unmark_restored(self._settings.data_dir)
        self.gate.is_owned.set()
        self.heartbeat.start()
        return True

    def catch_up(self) -> LedgerLoss | None:
        """Wait until the local ledger is current. Raises `OutdatedLedger`.

        Return the description of the last ledger that was lost, or `NO_LOSS`. Return None if the node stops first.
        """
        return self._retry(self._resume)

    def confirm(self) -> None:
        """Raise the key ceiling, and let the node issue keys below it."""
        with _tolerating_outages():
            self.record.refresh()
        self.gate.is_confirmed.set()

    def update(self) -> None:
        """Keep the owner record current once the steps are complete. This may wait for Kafka."""
        if self.gate.is_confirmed.is_set() and not self.stopping.is_set():
            with _tolerating_outages():
                self.record.refresh()

    def _retry(self, attempt: Callable[[], Value | None]) -> Value | None:
        """Return the first result that is not None, or None if the node stops."""
        while not self.stopping.is_set():
            with _tolerating_outages():
                if (result := attempt()) is not None and not self.stopping.is_set():
                    return result
            self.stopping.wait(RETRY_S)
        return None

    def _follow_record(self, owner: Owner) -> None:
        self.gate.loss = owner.loss
        self.gate.raise_ceiling(owner.ceiling)
        # A heartbeat is an offset commit on the owner topic. Use the offset after the owner record, so that Kafka
        # monitoring shows no consumer lag.
        self.heartbeat.offset = owner.offset + 1

    # -- claiming

    def _own_record(self) -> Owner | None:
        """Return the owner record if it is this cluster's, after writing one if that is allowed."""
        owner = self._topics.read()
        cluster = identity.cluster_id(self._ledger) or identity.agree_on_cluster_id(self._ledger)
        if owner is None and not self._has_foreign_tasks():
            self._write_first_record(cluster)
            owner = self._topics.read()
        elif owner is None or owner.cluster != cluster:
            self._take_over(cluster, owner)
            owner = self._topics.read()
        if owner is None or owner.cluster != cluster:
            return None
        self.record.adopt(owner)
        return owner

    def _write_first_record(self, cluster: str) -> None:
        loss = self._rebuild_ledger(None) if is_restored(self._settings.data_dir) else None
        if not has_issued_keys(self._ledger.reserved_keys()):
            self._require_current_peers()
            start_at_random_base(self._ledger)
        self.record.write(cluster, None, loss=loss)

    def _has_foreign_tasks(self) -> bool:
        """Return whether topics without an owner record were used with another ledger.

        Used topics are not always foreign: format 1 has no owner record, so they may be this cluster's own.
        """
        if not self._topics.were_used():
            return False
        # With `--take-over-topics unowned`, the operator says that they are foreign. That overrides the checks below,
        # which would be misled by the keys that an interrupted takeover has already copied into this ledger.
        if self._settings.take_over_topics == UNOWNED:
            return True
        self._ledger.barrier()
        if self._ledger.statistics().executed_count:
            return False  # this ledger has finished tasks, so the topics are taken to be its own
        if not has_issued_keys(self._ledger.reserved_keys()):
            return True  # this ledger has never had a task
        # A key in Kafka that this ledger has never issued must come from another one.
        newest = self._rebuild.newest_key()
        self._ledger.barrier()
        return newest > 0 and newest not in self._ledger.reserved_keys()

    def _take_over(self, cluster: str, owner: Owner | None) -> None:
        """Rebuild the ledger and record `cluster` as the owner, unless another node is faster.

        The record is written last, so an interrupted takeover starts again. Raises `ForeignTopics` if the takeover
        is not allowed, or if the previous owner is still running.
        """
        settings, members = self._settings, self._ledger.members()
        facts = (settings.prefix, owner, members, host_if_loopback(members), settings.take_over_topics)
        refusal = takeover_refusal(*facts, is_restored=is_restored(settings.data_dir))
        is_allowed_after_restore = not takeover_refusal(*facts, is_restored=True)
        if refusal and is_allowed_after_restore and settings.listen not in members:
            self._await_voters()  # only a voter's data directory shows whether the ledger was restored
            return
        if not refusal and has_heartbeat(settings.kafka_access, settings.prefix, RUNNING_S):
            refusal = owner_is_running(settings.prefix, owner)  # builds the error message
        if self._topics.read() != owner:
            return  # another node has written an owner record meanwhile, which the caller will examine
        if refusal:
            raise ForeignTopics(refusal)
        _log.warning(
            "topics_taken_over topic=%s from=%s: this cluster has a new ledger and is rebuilding it from Kafka; "
            "`quorate status` lists what is lost",
            self._topics.topic,
            "unknown" if owner is None else owner.node,
        )
        self.record.write(cluster, owner, loss=self._rebuild_ledger(owner))

    def _rebuild_ledger(self, owner: Owner | None) -> LedgerLoss:
        self._require_current_peers()
        self.is_rebuilding = True
        # The rebuild looks for queued tasks only in the task topic and the delay tiers.
        migrate_legacy_topics(self._settings.kafka_access, self._settings.prefix, self._producer, self.stopping)
        unique_since_ms, ceiling = (0, 0) if owner is None else (owner.unique_since_ms, owner.ceiling)
        loss = self._rebuild.run(wall_clock_ms(), unique_since_ms, ceiling)
        identity.store_lost_keys_end(self._ledger, loss.below)
        return loss

    def _require_current_peers(self) -> None:
        """Raise `Unavailable` while a connected node is too old to skip keys."""
        protocols = self._ledger.peer_protocols()
        if old := sorted(node for node in protocols if protocols[node] < features.KEY_SKIPS):
            if self._log_throttle.should_log(time.monotonic()):
                _log.warning("waits_for_upgrade nodes=%s: a new ledger needs version 0.8 on all nodes", ",".join(old))
            raise Unavailable(f"{old[0]} runs a version before 0.8")

    def _await_voters(self) -> None:
        """Pause on a non-voting node that leaves the takeover to the voters."""
        if not self._has_logged_wait:
            self._has_logged_wait = True
            _log.info("waits_for_takeover topic=%s: a voter must take over the topics first", self._topics.topic)
        self.stopping.wait(VOTERS_POLL_S)

    # -- catching up

    def _resume(self) -> LedgerLoss:
        self._ledger.barrier()
        known = self.record.latest
        assert known is not None, "the topics are claimed first"
        owner = self.record.read(known.cluster) or known
        reported = self.heartbeat.reported_progress(owner.cluster)
        if reported == NO_PROGRESS and owner.ceiling and not self._others.has_resumed_voter():
            # Kafka expires the heartbeats of a stopped cluster together with its committed offsets.
            reported = LedgerProgress(high_water=self._rebuild.newest_key(below=owner.ceiling) + 1)
        self._ledger.barrier()
        try:
            reported, has_running_voter = reported.merged(owner.progress), self._others.has_resumed_voter()
            resume(self._ledger, reported, owner.ceiling, has_running_voter=has_running_voter)
        except OutdatedLedger as error:
            mark_outdated(self._settings.data_dir, str(error))
            raise outdated_ledger(self._settings, str(error)) from None
        self.heartbeat.report_progress(owner.cluster, partial(durable_progress, self._ledger, self._settings))
        # Both the ledger and the owner record may say which keys a lost ledger had issued.
        loss = self.gate.loss or NO_LOSS
        return loss._replace(below=max(identity.lost_keys_end(self._ledger), loss.below))


@contextmanager
def _tolerating_outages() -> Iterator[None]:
    """Ignore an unavailable Kafka or ledger, or a refused login, for a step that will be repeated."""
    try:
        yield
    except (Unavailable, LoginRefused, ConsensusError, TimeoutError) as error:
        _log.debug("owner_of_topics_unknown why=%s", error)
