"""Reads and writes this cluster's owner record, and keeps its nodes, voters and key ceiling current.

Every node may raise the ceiling and record the voters. Of several concurrent records only the first is valid. Only the
leader follows the non-voting nodes, which change often.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Collection
from typing import NamedTuple

from quorate.cluster.clocks import polling, wall_clock_ms
from quorate.cluster.kafka.topics.heartbeat import PARTITION
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.recovery.key_ceiling import ceiling_for
from quorate.cluster.node.recovery.rollback import durable_progress
from quorate.cluster.node.recovery.takeover import ForeignTopics, owner_is_running
from quorate.cluster.values.formats.owner_record import NOBODY, LedgerLoss, Owner, encode_owner
from quorate.executor.internal_api import is_loopback

WRITE_TIMEOUT_S = 10.0
RECORD_VOTER_S = 3.0  # the longest that adding a voter waits for the owner record
POLL_S = 0.2


def host_if_loopback(addresses: Collection[str]) -> str:
    """Return this machine's name if any of the addresses is a loopback address, and otherwise "".

    Loopback addresses are the same on every machine, so they identify a node only together with the host name.
    """
    return socket.gethostname() if any(map(is_loopback, addresses)) else ""


class _Wanted(NamedTuple):
    """The contents that one node requires of the record. `nodes` is empty except on the leader."""

    ceiling: int
    voters: tuple[str, ...]
    nodes: tuple[str, ...]

    def is_met_by(self, owner: Owner | None) -> bool:
        if owner is None or owner.ceiling < self.ceiling or owner.voters != self.voters:
            return False
        return not self.nodes or (owner.nodes, owner.host) == (self.nodes, host_if_loopback(self.voters))


class OwnerUpkeep:
    """Maintains the owner record. It is not thread-safe.

    Its methods wait for Kafka, and raise `Unavailable` or `ConsensusError`. `on_record` receives each record of this
    cluster that is read.

    Attributes:
        latest: The last such record. Any thread may read it.
    """

    def __init__(
        self, context: NodeContext, producer: TaskProducer, watch: TopicWatch, on_record: Callable[[Owner], None]
    ) -> None:
        self._settings = context.settings
        self._ledger = context.ledger
        self._producer = producer
        self._on_record = on_record
        self._topic = TopicOwner(self._settings.kafka_access, self._settings.prefix)
        self._follower = TopicFollower(watch, [self._topic.topic])
        self._is_record_lost = False  # whether the owner topic was replaced, and has not been seen with a record since
        self._checked: _Wanted | None = None
        self.latest: Owner | None = None

    def adopt(self, owner: Owner) -> None:
        """Note a record of this cluster."""
        self.latest = owner
        self._on_record(owner)

    def read(self, cluster: str) -> Owner | None:
        """Return the current record, if there is one. Raises `ForeignTopics` if it is another cluster's."""
        if (owner := self._topic.read(create=False)) is not None:
            if owner.cluster != cluster:
                raise ForeignTopics(owner_is_running(self._settings.prefix, owner))
            self._is_record_lost = False
            self.adopt(owner)
        return owner

    def refresh(self) -> None:
        """Rewrite the record if it is lost or outdated. Kafka is consulted only after a change."""
        if self._follower.take_replaced():
            self._is_record_lost, self._checked = True, None
        if (known := self.latest) is None or (wanted := self._wanted()) == self._checked:
            return
        owner = self.read(known.cluster)
        if owner is None and not self._is_record_lost and wanted.ceiling <= known.ceiling:
            self._checked = wanted  # the topic is missing, and `_follower` will report its replacement
            return
        if not wanted.is_met_by(owner):
            self._ledger.barrier()  # the record may be newer than the local replica
            if not (wanted := self._wanted()).is_met_by(owner):
                self.write(known.cluster, owner, loss=known.loss if owner is None else None, ceiling=wanted.ceiling)
                owner = self.read(known.cluster)
        if wanted.is_met_by(owner):
            self._checked = wanted

    def write(self, cluster: str, previous: Owner | None, *, loss: LedgerLoss | None = None, ceiling: int = 0) -> None:
        """Append a record that replaces `previous`. Read the topic again to learn whether it took effect."""
        taken_by, taken_ms = self._settings.name, wall_clock_ms()
        if previous is not None and previous.cluster == cluster:
            taken_by, taken_ms = previous.node, previous.at_ms
        voters = self._ledger.members()
        record = encode_owner(
            cluster,
            taken_by,
            taken_ms,
            NOBODY if previous is None else previous.offset,
            nodes=self._ledger.nodes(),
            host=host_if_loopback(voters),
            loss=loss,
            voters=voters,
            ceiling=ceiling,
            progress=durable_progress(self._ledger, self._settings),
        )
        is_answered = threading.Event()
        self._producer.send(self._topic.topic, [(b"", record)], lambda _: is_answered.set(), fixed_partition=PARTITION)
        is_answered.wait(WRITE_TIMEOUT_S)

    def await_voter(self, voter: str, timeout_s: float) -> None:
        """Wait briefly until the record lists a new voter, which keeps the former voters from starting over.

        Any thread may call this.
        """
        for _ in polling(min(timeout_s, RECORD_VOTER_S), POLL_S):
            if (owner := self.latest) is None or voter in owner.voters:
                return

    def _wanted(self) -> _Wanted:
        ledger = self._ledger
        nodes = ledger.nodes() if ledger.leader() == self._settings.listen else ()
        return _Wanted(ceiling_for(ledger.high_water()), ledger.members(), tuple(nodes))
