"""On the Raft leader, replaces long-absent voters with non-voting nodes.

`VoterReplacement` decides each change, and `KeyService`, this node's member of the Raft group, carries it out.
"""

from __future__ import annotations

import logging
import time

from quorate.cluster.node.members.votes import VoterReplacement
from quorate.consensus import ConsensusError, KeyService

CHANGE_S = 3.0  # short, because a non-voting node already has all the replicated state

_log = logging.getLogger(__name__)


class VoteKeeper:
    """Replaces a voter that has been absent for `after_s` seconds. 0 disables this."""

    def __init__(self, ledger: KeyService, after_s: float) -> None:
        self._ledger = ledger
        self._after_s = after_s
        self._votes = VoterReplacement(after_s)

    def update(self) -> None:
        """Make the next membership change, if one is due. Call this about once a second."""
        if not self._after_s:
            return
        if not self._ledger.statistics().is_leader:
            self._votes = VoterReplacement(self._after_s)
            return
        members = self._ledger.members()
        others = set(self._ledger.nodes()) - set(members)
        change = self._votes.next(members, self._ledger.away(), others, time.monotonic())
        if change is None:
            return
        try:
            if change.add:
                self._ledger.add_member(change.add, timeout_s=CHANGE_S)
            else:
                self._ledger.remove_member(change.remove, timeout_s=CHANGE_S)
        except ConsensusError as error:
            _log.info("vote_not_moved add=%s remove=%s why=%s", change.add, change.remove, error)
        else:
            _log.warning("vote_moved add=%s remove=%s away_s=%g", change.add, change.remove, self._after_s)
