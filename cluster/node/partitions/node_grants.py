"""Decides which partitions this node may read, and what it reports to the table that assigns them.

Quorate assigns partitions itself, in a table (`partitions_table.py`) of the ledger. A node appears there as its
session. The table deals in partition *numbers*: the owner of number 3 reads partition 3 of every consumed topic.

Ownership goes through these steps:

1. The node *volunteers* to own partitions, by sending an `Offer`.
2. The table gives it a number. That is a *grant*, and each grant of a number has a higher epoch.
3. To move the number, the table flags the grant as *leaving*. The node's Kafka readers then *hand over*: they save
   their progress for the next owner.
4. The node *releases* the number. The release is *clean* if the readers finished their handover in time. The next
   owner sees this in the `is_clean` flag of its grant.

The table takes time to reflect a release, so the node stops using a grant first and proposes the release afterwards.
It never resumes a grant that it has stopped using. For example, if its lease lapses and is then renewed, the table may
still show the old grant. The node releases that grant, and reads the partition again only under a new epoch.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from quorate.cluster.node.partitions.balance import NOBODY
from quorate.cluster.node.partitions.partitions_table import Offer, PartitionsState, Release, report_command
from quorate.cluster.values.log.ownership import Grant

HANDOVER_S = 5.0  # after this, a number is released although a reader has not finished
GIVE_UP_S = 4.0  # a node stops volunteering after it has been unable to read Kafka for this long, if another is able to


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeCondition:
    """What a node knows about itself.

    Attributes:
        session: Its session while the lease is valid, otherwise `NOBODY`.
        may_own: Whether it may own partitions: it is a Raft voter, and it is not stopping.
        is_drained: Whether an operator has told it to accept no more tasks.
        has_trouble: Whether one of its readers cannot consume from Kafka.
        count: The largest partition count of the consumed topics, or 0 if unknown. The table is asked to grow to this
            many numbers.
    """

    session: int
    may_own: bool = True
    is_drained: bool = False
    has_trouble: bool = False
    count: int = 0


class NodeGrants:
    """The grants of one node. `grants` is replaced, never changed in place."""

    def __init__(self) -> None:
        self.grants: dict[int, Grant] = {}
        self._last_releases: dict[int, Release] = {}  # by number, for the last grant that ended on this node
        self._handover_deadlines: dict[tuple[int, int], float] = {}  # by number and epoch
        self._give_up_at = math.inf  # when to stop volunteering because this node cannot read from Kafka

    def step(
        self, table: PartitionsState, node: NodeCondition, handed_over: Collection[int], now: float
    ) -> list[Any] | None:
        """Update `grants` from the table, and return the report that the node should propose to the ledger.

        The report has the node's offer and releases. Return None if the table is already up to date, or if the node has
        no session. `handed_over` has the numbers in `grants` that all readers have handed over.
        """
        grants, releases = {}, []
        for number, (session, epoch, is_clean, _target, is_leaving) in enumerate(table.ownerships):
            if session == node.session != NOBODY:  # the table gives this number to this node
                grant = Grant(epoch, is_clean, is_leaving or not node.may_own)
                match self._advance(number, grant, number in handed_over, now):
                    case Grant() as current:
                        grants[number] = current
                    case release:
                        self._last_releases[number] = release
                        releases.append(release)
        # A grant that disappeared without a release was lost, for example with the lease.
        for number, grant in self.grants.items():
            if number not in grants and not self._has_ended(number, grant.epoch):
                self._last_releases[number] = Release(number, grant.epoch, is_clean=False)
        self.grants = grants
        self._handover_deadlines = {
            (number, epoch): at for (number, epoch), at in self._handover_deadlines.items() if number in grants
        }
        if node.session == NOBODY:
            return None
        offer = self._offer(table, node, now)
        count = node.count if offer is not None else 0
        # There is nothing to report if no grant has ended, and the table has this offer and enough numbers.
        if not releases and offer == table.volunteers.get(node.session) and count <= len(table.ownerships):
            return None
        return report_command(node.session, offer, releases, count=count)

    def _has_ended(self, number: int, epoch: int) -> bool:
        """Return whether this node has already stopped using the grant with this epoch."""
        return number in self._last_releases and self._last_releases[number].epoch >= epoch

    def _advance(self, number: int, grant: Grant, is_handed_over: bool, now: float) -> Grant | Release:
        """Return the grant that now applies to a number that the table gives this node, or the release that ends it."""
        if self._has_ended(number, grant.epoch):
            return self._last_releases[number]
        held = self.grants.get(number)
        if held is None or held.epoch != grant.epoch:
            # A new grant that is already leaving is released unused, as clean or unclean as it was received.
            return Release(number, grant.epoch, grant.is_clean) if grant.is_leaving else grant
        if not (grant.is_leaving or held.is_leaving):
            return grant
        # The grant is leaving. Keep it until the readers have handed over, but for at most `HANDOVER_S`.
        if is_handed_over or now >= self._handover_deadlines.setdefault((number, grant.epoch), now + HANDOVER_S):
            return Release(number, grant.epoch, is_handed_over)
        return grant._replace(is_leaving=True)

    def _offer(self, table: PartitionsState, node: NodeCondition, now: float) -> Offer | None:
        """Return the node's offer to own partitions, or None if it does not volunteer.

        A node that cannot read from Kafka stops volunteering after `GIVE_UP_S`, but only if another volunteer is able
        to read. That way, no partition moves during an outage that affects all nodes.
        """
        should_give_up = node.has_trouble and any(
            session != node.session and not offer.has_trouble for session, offer in table.volunteers.items()
        )
        self._give_up_at = min(self._give_up_at, now + GIVE_UP_S) if should_give_up else math.inf
        # A node first volunteers only when it can read from Kafka and knows how many partitions there are.
        is_unready_newcomer = node.session not in table.volunteers and (node.has_trouble or not node.count)
        if not node.may_own or now >= self._give_up_at or is_unready_newcomer:
            return None
        return Offer(node.is_drained, node.has_trouble)
