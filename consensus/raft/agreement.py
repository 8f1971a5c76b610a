"""Keeps a node in agreement with its peers about the group's identity and voters.

`group_views.py` has the rules. This module holds the views of the connected peers and acts on them:

- It ignores a peer that belongs to another group (G3).
- It gives a node with an empty log the leader's voters in place of those that it presumed (G1).
- On the leader, it proposes the founding record.
- It keeps a node from leading if other founders prevail over its own, and tells the leader when to repair them (G4).

IDs such as G1 refer to docs/develop/consensus.md.
"""

from __future__ import annotations

import logging
from typing import Any

from quorate.consensus.raft.durable_log import DurableLog
from quorate.consensus.raft.environment import Environment, StateMachine
from quorate.consensus.raft.group_views import (
    GroupView,
    Source,
    disagreement,
    is_foreign,
    prevailing_founders,
    view_from,
)
from quorate.consensus.raft.library import Library
from quorate.consensus.raft.peers import Peers
from quorate.consensus.raft.proposals import Proposals
from quorate.consensus.storage.founding import Founding
from quorate.log_throttle import LogThrottle

LOG = logging.getLogger("quorate.consensus")


class Agreement:
    """One node's knowledge of its peers' views, for use by the Raft thread.

    Attributes:
        linked: The peers that have a link, including those of another group, which Raft treats as disconnected.
        problem: The current disagreement with a peer, or an empty string. Any thread may read it.
    """

    def __init__(
        self,
        environment: Environment,
        library: Library,
        log: DurableLog,
        peers: Peers,
        proposals: Proposals,
        machine: StateMachine,
    ) -> None:
        self._environment = environment
        self._library = library
        self._log = log
        self._peers = peers
        self._proposals = proposals
        self._machine = machine
        self._name = environment.node
        self.linked: set[str] = set()
        self.problem = ""
        self._views: dict[str, GroupView] = {}  # from each peer's last ping
        self._foreign: set[str] = set()
        self._proposed_in_term = 0
        self._log_throttle = LogThrottle()

    def own_view(self) -> GroupView:
        if self._log.is_empty():
            source = Source.PRESUMED
        elif self._log.memberships.has_change or self._machine.has_applied_membership_change():
            source = Source.LOG
        else:
            source = Source.FOUNDERS
        return GroupView(founding=self._log.founding, voters=self._library.members, source=source)

    # -- links and messages

    def on_connected(self, peer: str) -> None:
        self.linked.add(peer)
        self._peers.on_connected(peer)

    def on_disconnected(self, peer: str) -> None:
        self.linked.discard(peer)
        self._foreign.discard(peer)
        self._views.pop(peer, None)
        self._peers.on_disconnected(peer)

    def admits(self, peer: str, message: dict[str, Any]) -> bool:
        """Return whether to handle a valid message, and record the view in a ping. Each link starts with a ping."""
        if message["type"] == "ping" and (sent := view_from(message.get("group"))) is not None:
            self._views[peer] = sent
        view = self._views.get(peer)
        if view is None or not is_foreign(self._log.founding, view.founding):
            return peer not in self._foreign
        if peer not in self._foreign:
            self._foreign.add(peer)
            self._peers.on_disconnected(peer)
        return False

    # -- on a follower

    def follow(self, leader: str) -> None:
        """Take the leader's founding record if this node has none, so that no other group can give it entries."""
        if self._log.founding is None and (view := self._views.get(leader)) is not None:
            self._log.learn_founding(view.founding)

    def learn_voters(self, voters: tuple[str, ...] | None) -> None:
        """Replace the presumed voters with the leader's before the first entries are stored. Raises `DiskFull`."""
        if voters and voters != self._library.members:
            self._log.replace_founders(voters)
            self.switch_to_logged_voters(was_empty=True)

    def switch_to_logged_voters(self, *, was_empty: bool = False) -> None:
        """Use the log's current voters, and report it if a new node has wrongly presumed that it is one of them."""
        voters = self._log.memberships.current
        if was_empty and self._name in self._library.members and self._name not in voters:
            LOG.warning(
                "joined_as_non_voter node=%s voters=%s: the cluster already exists and this node is not one of its "
                "voters; `quorate member add %s` makes it one",
                self._name,
                ",".join(voters),
                self._name,
            )
        self._peers.set_members(voters)

    # -- disagreements

    def is_overruled(self) -> bool:
        """Return whether other founders prevail over this node's, so that it must not lead."""
        own = self.own_view()
        return own.source is Source.FOUNDERS and self._prevailing(own) not in (None, own.voters)

    def must_log_voters(self) -> bool:
        """Return whether this leader must write its voters to the log, because a peer has other founders."""
        own = self.own_view()
        if not self._library.is_leader() or own.source is not Source.FOUNDERS or self._prevailing(own) != own.voters:
            return False
        return any(
            view.source is Source.FOUNDERS and view.voters != own.voters for view in self._known_views().values()
        )

    def check(self, now: float) -> None:
        """Update and log `problem`. On the leader, also give way to prevailing founders or propose the record."""
        own = self.own_view()
        found = (disagreement(self._name, own, peer, view) for peer, view in sorted(self._views.items()))
        self.problem = next(filter(None, found), "")
        if self.problem and self._log_throttle.should_log(now):
            LOG.warning("members_disagree node=%s: %s", self._name, self.problem)
        if not self._library.is_leader():
            return
        if self.is_overruled():
            prevailing = self._prevailing(own)
            holders = {peer for peer, view in self._known_views().items() if view.voters == prevailing}
            if successors := sorted(holders & {*own.voters} & {*(prevailing or ())}):
                self._proposals.hand_over(self._environment.rng.choice(successors))
            else:
                self._library.follow(None)

    def propose_founding(self) -> None:
        """Propose the founding record, once per term, if this node leads a group that has none.

        This waits for the view of every voter. One of them may know a record that the leader has missed, because
        snapshots before format 6 leave it out.
        """
        library = self._library
        if self._log.founding is not None or self._proposed_in_term == library.term or not library.is_leader():
            return
        views = [self._views.get(voter) for voter in library.members if voter != self._name]
        if not library.has_applied_own_term() or None in views or self.is_overruled():
            return
        known = next((view.founding for view in views if view and view.founding), None)
        founding = known or Founding(f"{self._environment.rng.getrandbits(64):016x}", library.members)
        self._proposed_in_term = library.term
        self._proposals.add(founding.entry())

    def _known_views(self) -> dict[str, GroupView]:
        return {peer: view for peer, view in self._views.items() if peer not in self._foreign}

    def _prevailing(self, own: GroupView) -> tuple[str, ...] | None:
        return prevailing_founders({**self._known_views(), self._name: own})
