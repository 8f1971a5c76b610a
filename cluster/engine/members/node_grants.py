"""A node's side of partition ownership: the partitions that it may read, and what it reports to the ledger.

A *session* is one node's numbered, leased membership in the ledger, the state that Raft replicates. The ledger's
partitions table assigns partition *numbers* to the sessions that *volunteer* for them. The node's *readers* consume the
partitions with those numbers. An owner gives a number up with a *release*, which is *clean* if the readers have
completed the handover.

A *grant* is the ownership of one partition number for one epoch (`tables/partitions.py`). It ends on the node before
its release is proposed, and an ended grant is never applied again. If the table still shows it, for example after the
lease has lapsed and been renewed, the node releases it and gets a new epoch.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from quorate.cluster.engine.members.balance import NOBODY
from quorate.cluster.engine.tables.partitions import Offer, PartitionsState, Release, report_command
from quorate.cluster.values.log.ownership import Grant

HANDOVER_S = 5.0  # after this, a number is released although a reader has not finished
GIVE_UP_S = 4.0  # how long a node keeps its numbers while it cannot read from Kafka and another volunteer can


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeCondition:
    """What a node knows about itself.

    Attributes:
        session: Its session while the lease is valid, otherwise `NOBODY`.
        may_own: Whether it is a voter, the cluster has finished its upgrade to the task topic, and it is not stopping.
        is_drained: Whether an operator has drained it.
        has_trouble: Whether one of its readers cannot consume from Kafka.
        count: The largest partition count of the consumed topics, or 0 if unknown.
        is_new_cluster: Whether no earlier version has consumed these topics.
    """

    session: int
    may_own: bool = True
    is_drained: bool = False
    has_trouble: bool = False
    count: int = 0
    is_new_cluster: bool = False


class NodeGrants:
    """The grants of one node. `grants` is replaced, never changed in place."""

    def __init__(self) -> None:
        self.grants: dict[int, Grant] = {}
        self._ended: dict[int, Release] = {}  # by number, the last grant that ended here
        self._deadlines: dict[tuple[int, int], float] = {}  # of handovers, by number and epoch
        self._give_up_at = math.inf

    def step(
        self, table: PartitionsState, node: NodeCondition, released: Collection[int], now: float
    ) -> list[Any] | None:
        """Update `grants`, and return the command to propose, if the table does not reflect this node's state.

        `released` has the numbers in `grants` that all readers have handed over.
        """
        grants, releases = {}, []
        for number, (session, epoch, is_clean, _, is_leaving) in enumerate(table.numbers):
            if session == node.session != NOBODY:
                grant = Grant(epoch, is_clean, is_leaving or not node.may_own)
                match self._advance(number, grant, number in released, now):
                    case Grant() as current:
                        grants[number] = current
                    case release:
                        self._ended[number] = release
                        releases.append(release)
        # A grant that disappeared without a release was lost, for example with the lease.
        for number, grant in self.grants.items():
            if number not in grants and not self._has_ended(number, grant.epoch):
                self._ended[number] = Release(number, grant.epoch, is_clean=False)
        self.grants = grants
        self._deadlines = {(number, epoch): at for (number, epoch), at in self._deadlines.items() if number in grants}
        if node.session == NOBODY:
            return None
        offer = self._offer(table, node, now)
        count = node.count if offer is not None else 0
        if not releases and offer == table.volunteers.get(node.session) and count <= len(table.numbers):
            return None
        return report_command(node.session, offer, releases, count=count, is_new=node.is_new_cluster)

    def _has_ended(self, number: int, epoch: int) -> bool:
        return number in self._ended and self._ended[number].epoch >= epoch

    def _advance(self, number: int, grant: Grant, is_released: bool, now: float) -> Grant | Release:
        """Return the grant that now applies to a number that the table gives this node, or the release that ends it."""
        if self._has_ended(number, grant.epoch):
            return self._ended[number]
        held = self.grants.get(number)
        if held is None or held.epoch != grant.epoch:
            # A new grant that is already leaving is released unused, as clean or unclean as it was received.
            return Release(number, grant.epoch, grant.is_clean) if grant.is_leaving else grant
        if not (grant.is_leaving or held.is_leaving):
            return grant
        if is_released or now >= self._deadlines.setdefault((number, grant.epoch), now + HANDOVER_S):
            return Release(number, grant.epoch, is_released)
        return grant._replace(is_leaving=True)

    def _offer(self, table: PartitionsState, node: NodeCondition, now: float) -> Offer | None:
        """Return the terms on which the node volunteers. Nothing moves while Kafka is down for every volunteer."""
        is_alone_in_trouble = node.has_trouble and any(
            session != node.session and not offer.has_trouble for session, offer in table.volunteers.items()
        )
        self._give_up_at = min(self._give_up_at, now + GIVE_UP_S) if is_alone_in_trouble else math.inf
        is_new_volunteer = node.session not in table.volunteers
        if not node.may_own or now >= self._give_up_at or (is_new_volunteer and (node.has_trouble or not node.count)):
            return None
        return Offer(node.is_drained, node.has_trouble)
