"""Makes sure that the Kafka topics belong to this cluster before the node reads or changes them.

Each cluster has a random *identity*, which is stored in its ledger (`KeyService`). The cluster writes that identity and
the addresses of its nodes to a Kafka topic, the *owner topic*, as the *owner record*. Its running nodes also send a
heartbeat through Kafka, which shows other clusters that the topics are in use.

A starting node that finds another identity in the owner record exits, unless an operator has decided that its cluster
*takes over* the topics (`takeover.py`). It then rebuilds the ledger from Kafka (`ledger_rebuild.py`), and only afterward
writes a new owner record, so an interrupted takeover starts again.

A ledger with the right identity may still be an old copy, which `rollback.py` deals with.
"""

from __future__ import annotations

import logging
import secrets
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from quorate.cluster.clocks import polling, wall_clock_ms
from quorate.cluster.kafka.access.access_check import LoginRefused
from quorate.cluster.kafka.topics.heartbeat import SILENCE_S, Heartbeat
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.kafka.topics.topic_partitions import add_partitions
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.members import features
from quorate.cluster.node.recovery.key_ceiling import has_issued_keys, start_at_random_base
from quorate.cluster.node.recovery.ledger_rebuild import LedgerRebuild
from quorate.cluster.node.recovery.markers import is_restored, mark_outdated, unmark_restored
from quorate.cluster.node.recovery.owner_upkeep import OwnerUpkeep, host_if_loopback
from quorate.cluster.node.recovery.rollback import OutdatedLedger, durable_progress, outdated_ledger, resume
from quorate.cluster.node.recovery.takeover import UNOWNED, ForeignTopics, owner_is_running, takeover_refusal
from quorate.cluster.node.submitting.key_gate import OWNERSHIP_UNCONFIRMED, KeyGate
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.formats.ledger_progress import NO_PROGRESS, LedgerProgress
from quorate.cluster.values.formats.owner_record import NO_LOSS, LedgerLoss, Owner
from quorate.cluster.values.log.topics import PARTITIONS, partitions_of, tasks_topic
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import ConsensusError
from quorate.log_throttle import LogThrottle

# This module stores two numbers in the ledger, which has no fields for them. It therefore uses two entries in the
# ledger's table of idempotency keys. Such an entry, a *binding*, has a name, a task ID (`key`) and an expiry time
# (`until_ms`). It is created with `bind` and then `confirm`. These are the names of the two bindings:
IDENTITY = "cluster:identity"  # its `until_ms` is random, and serves as the cluster's identity
LOST = "cluster:lost ledger"  # after a takeover, its `key` is the lost ledger's highest task ID; version 0.2 reads it
LEDGER_IDENTITY_VALUES = (IDENTITY, LOST)
IDENTITY_BITS = 61  # both expiry times are at least 2**61 ms, so the bindings never expire
RUNNING_S = SILENCE_S + 2.0  # how long a takeover waits for the nodes of the previous owner to fall silent
RETRY_S = 0.2
VOTERS_POLL_S = 1.0  # how often a non-voting node looks whether the voters have taken over the topics
RECORD_VOTER_S = 3.0  # the longest that adding a voter waits for the owner record

_log = logging.getLogger(__name__)


class TopicOwnership:
    """Establishes in a thread that this cluster owns the topics, and then starts the heartbeat.

    Afterward, `update` keeps the owner record and the task topic's partition count in line with the cluster's nodes.

    `start()` and `stop()` control the thread. The heartbeat continues until `leave()`, which should be called when the
    node runs no more tasks.

    Args:
        on_owned: Called first, once the topics are known to be this cluster's. A restarted node already has the
            identity on disk, so it gets this far without a quorum.
        on_caught_up: Called second, when the local ledger has passed `rollback.resume` and the node may read tasks.
            Its argument describes the last ledger that was lost, or is `NO_LOSS`.
        watch: Reports when the owner topic is replaced, and receives the problems with Kafka.

    Attributes:
        gate: Its `is_owned` is set before `on_owned` is called.
        is_confirmed: The gate's event, which is set last. The node may then issue new task IDs.
        is_rebuilding: Whether a takeover is rebuilding the ledger.
        kafka_client: The heartbeat's Kafka client, which other threads may use for short requests.
    """

    def __init__(
        self,
        context: NodeContext,
        producer: TaskProducer,
        *,
        on_owned: Callable[[], None],
        on_caught_up: Callable[[LedgerLoss], None],
        watch: TopicWatch | None = None,
    ) -> None:
        settings, ledger, failed = context.settings, context.ledger, context.failed
        watch = watch or TopicWatch(settings.kafka_access)
        self._settings = settings
        self._ledger = ledger
        self._others = context.others
        self._record = OwnerUpkeep(context, producer, watch, self._follow_record)
        self._owner_topic = TopicOwner(settings.kafka_access, settings.prefix)  # reads the owner record
        self._rebuild = LedgerRebuild(settings.kafka_access, settings.prefix, ledger, context.orders)
        self._on_owned = on_owned
        self._on_caught_up = on_caught_up
        self._has_logged_wait = False
        self._log_throttle = LogThrottle()
        self.gate = KeyGate()
        self.is_confirmed = self.gate.is_confirmed
        self.is_rebuilding = False
        self._thread = WatchedThread("topics-owner", self._run, failed)
        self.start = self._thread.start
        self.stop = self._thread.stop
        self._requested_partitions = PARTITIONS  # the most that this node has requested for the task topic
        node = f"{host_if_loopback([settings.listen])} {settings.listen}"
        self._heartbeat = Heartbeat(settings.kafka_access, settings.prefix, node, failed, watch.problems)
        self.leave = self._heartbeat.stop
        self.kafka_client = self._heartbeat.client
        watch.on_replaced.append(lambda _topics: self.kafka_client.renew())
        watch.on_rotated.append(self.kafka_client.renew)

    def _run(self) -> None:
        if not self._retry_until_true(self._establish_ownership, RETRY_S):
            return
        self.is_rebuilding = False
        unmark_restored(self._settings.data_dir)
        self.gate.is_owned.set()
        self._heartbeat.start()
        self._on_owned()
        if not self._retry_until_true(self._resume, RETRY_S):
            return
        # Both the ledger and the owner record may say which task IDs a lost ledger had issued.
        binding, loss = self._ledger.binding(LOST), self.gate.loss or NO_LOSS
        self._on_caught_up(loss._replace(below=max(0 if binding is None else binding.key + 1, loss.below)))
        with _tolerating_outages():
            self._record.refresh()
        self.is_confirmed.set()

    def update(self) -> None:
        """Keep the owner record and the task topic's partitions current. This may wait for Kafka."""
        if self.is_confirmed.is_set() and not self._thread.stopping.is_set():
            with _tolerating_outages():
                self._record.refresh()
                self._add_partitions()

    def await_keys(self, keys: Collection[int], timeout_s: float) -> float:
        """Wait until the ledger can tell whether the keys were issued, and return the time left. Raises `Unavailable`."""
        if self.is_confirmed.is_set() or (key := max(keys, default=0)) < self._ledger.high_water():
            return timeout_s
        deadline = time.monotonic() + timeout_s
        if not self.is_confirmed.wait(timeout_s):
            raise Unavailable(f"cannot tell whether key {key} was issued: {OWNERSHIP_UNCONFIRMED}")
        return max(0.0, deadline - time.monotonic())

    def await_recorded(self, voter: str, timeout_s: float) -> None:
        """Wait briefly until the owner record lists a new voter, which keeps the former voters from starting over."""
        for _ in polling(min(timeout_s, RECORD_VOTER_S), RETRY_S):
            if (owner := self._record.latest) is None or voter in owner.voters:
                return

    def await_takeover(self, timeout_s: float) -> None:
        """Wait until no takeover of the topics can be pending, or raise `Unavailable`.

        Call this before adding a voter. A restored cluster may take over only if the old owner record lists all of
        its voters, so adding a voter too early would prevent the takeover.
        """
        if not self.is_confirmed.wait(timeout_s):
            raise Unavailable("this cluster does not own its Kafka topics yet: try again when the node is ready")

    def _retry_until_true(self, step: Callable[[], bool], every_s: float) -> bool:
        """Call `step` until it returns True. Return False if the node stops first."""
        while not self._thread.stopping.is_set():
            with _tolerating_outages():
                if step():
                    break
            self._thread.stopping.wait(every_s)
        return not self._thread.stopping.is_set()

    def _resume(self) -> bool:
        """Catch up with the leader, and guard against a rollback. Raises `OutdatedLedger`."""
        self._ledger.barrier()
        known = self._record.latest
        assert known is not None, "ownership is established first"
        owner = self._record.read(known.cluster) or known
        reported = self._heartbeat.reported_progress(owner.cluster)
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
        self._heartbeat.report_progress(owner.cluster, partial(durable_progress, self._ledger, self._settings))
        return True

    def _establish_ownership(self) -> bool:
        """Return whether the topics are this cluster's. False means to try again. Raises `ForeignTopics`."""
        owner = self._owner_topic.read()
        identity = self._local_identity() or self._agreed_identity()
        # Unowned topics are simply recorded as this cluster's, unless another ledger has used them.
        if owner is None and not self._has_foreign_tasks():
            loss = self._rebuild_ledger(None) if is_restored(self._settings.data_dir) else None
            if not has_issued_keys(self._ledger.reserved_keys()):
                self._require_current_peers()
                start_at_random_base(self._ledger)
            self._record.write(identity, None, loss=loss)
            owner = self._owner_topic.read()
        elif owner is None or owner.cluster != identity:
            self._take_over(identity, owner)
            owner = self._owner_topic.read()
        if owner is None or owner.cluster != identity:
            return False
        self._record.adopt(owner)
        return True

    def _follow_record(self, owner: Owner) -> None:
        self.gate.loss = owner.loss
        self.gate.raise_ceiling(owner.ceiling)
        # A heartbeat is an offset commit on the owner topic. Use the offset after the owner record, so that Kafka
        # monitoring shows no consumer lag.
        self._heartbeat.offset = owner.offset + 1

    def _local_identity(self) -> str:
        """Return the cluster's identity as far as the local replica knows it, or ""."""
        binding = self._ledger.binding(IDENTITY)
        return "" if binding is None else f"{binding.until_ms:x}"

    def _agreed_identity(self) -> str:
        """Return the identity that a quorum has agreed on. The first node to ask chooses it."""
        self._ledger.barrier()
        if not self._local_identity():
            [key] = self._ledger.reserve(1)
            until_ms = 1 << IDENTITY_BITS | secrets.randbits(IDENTITY_BITS)  # never expires, and differs by cluster
            binding = self._ledger.bind(IDENTITY, key, until_ms)  # if several nodes try this, the first one wins
            self._ledger.confirm(IDENTITY, binding.key)
        return self._local_identity()

    def _has_foreign_tasks(self) -> bool:
        """Return whether topics without an owner record were used with another ledger.

        Used topics are not always foreign: version 0.1 wrote no owner record, so they may be this cluster's own.
        """
        if not self._owner_topic.were_used():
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
        """Rebuild the ledger and record the identity `cluster` as the owner, unless another node is faster.

        Raises `ForeignTopics` if the takeover is not allowed, or if the previous owner is still running.
        """
        settings, members = self._settings, self._ledger.members()
        facts = (settings.prefix, owner, members, host_if_loopback(members), settings.take_over_topics)
        refusal = takeover_refusal(*facts, is_restored=is_restored(settings.data_dir))
        if refusal and settings.listen not in members and not takeover_refusal(*facts, is_restored=True):
            self._await_voters()  # only a voter's data directory shows whether the ledger was restored
            return
        if not refusal and self._owner_topic.is_in_use(RUNNING_S):
            refusal = owner_is_running(settings.prefix, owner)  # builds the error message
        if self._owner_topic.read() != owner:
            return  # another node has written an owner record meanwhile, which the caller will examine
        if refusal:
            raise ForeignTopics(refusal)
        _log.warning(
            "topics_taken_over topic=%s from=%s: this cluster has a new ledger and is rebuilding it from Kafka; "
            "`quorate status` lists what is lost",
            self._owner_topic.topic,
            "unknown" if owner is None else owner.node,
        )
        self._record.write(cluster, owner, loss=self._rebuild_ledger(owner))

    def _rebuild_ledger(self, owner: Owner | None) -> LedgerLoss:
        self._require_current_peers()
        self.is_rebuilding = True
        unique_since_ms, ceiling = (0, 0) if owner is None else (owner.unique_since_ms, owner.ceiling)
        loss = self._rebuild.run(wall_clock_ms(), unique_since_ms, ceiling)
        binding = self._ledger.bind(LOST, loss.below - 1, 1 << IDENTITY_BITS)
        self._ledger.confirm(LOST, binding.key)
        return loss

    def _require_current_peers(self) -> None:
        """Raise `Unavailable` while a connected node is too old to skip keys."""
        protocols = self._ledger.peer_protocols()
        if old := sorted(node for node in protocols if protocols[node] < features.KEY_SKIPS.protocol):
            if self._log_throttle.should_log(time.monotonic()):
                _log.warning("waits_for_upgrade nodes=%s: a new ledger needs version 0.8 on all nodes", ",".join(old))
            raise Unavailable(f"{old[0]} runs a version before 0.8")

    def _await_voters(self) -> None:
        """Pause on a non-voting node that leaves the takeover to the voters."""
        if not self._has_logged_wait:
            self._has_logged_wait = True
            _log.info("waits_for_takeover topic=%s: a voter must take over the topics first", self._owner_topic.topic)
        self._thread.stopping.wait(VOTERS_POLL_S)

    def _add_partitions(self) -> None:
        """On the leader, add partitions to the task topic if there are more voters."""
        topic = tasks_topic(self._settings.prefix)
        # Subtract one: replacing a voter briefly adds an extra one, and partitions added for it could never be removed.
        lasting_voters = len(self._ledger.members()) - 1
        is_leader = self._ledger.leader() == self._settings.listen
        if is_leader and (wanted := partitions_of(topic, lasting_voters)) > self._requested_partitions:
            with suppress(SettingsError):  # a refused login is logged by the producers
                add_partitions(self._settings.kafka_access, [topic], nodes=lasting_voters)
            self._requested_partitions = wanted


@contextmanager
def _tolerating_outages() -> Iterator[None]:
    """Ignore an unavailable Kafka or ledger, or a refused login, for a step that will be repeated."""
    try:
        yield
    except (Unavailable, LoginRefused, ConsensusError, TimeoutError) as error:
        _log.debug("owner_of_topics_unknown why=%s", error)
