"""Ledger calls for a node's threads, which report a missing quorum as a result instead of an exception.

The ledger is the state that Raft replicates to every node. It issues the keys that identify tasks, and records each
task's outcome.
"""

from __future__ import annotations

from quorate.consensus import ConsensusError, KeyService


class NodeLedger:
    """Wraps `KeyService`, this node's access to the ledger."""

    def __init__(self, ledger: KeyService) -> None:
        self._ledger = ledger

    def barrier(self, timeout_s: float) -> bool:
        """Return whether the local replica now contains everything that was committed before this call."""
        try:
            self._ledger.barrier(timeout_s=timeout_s)
        except (ConsensusError, TimeoutError):
            return False
        return True

    def high_water(self, timeout_s: float) -> int | None:
        """Return the lowest key that was never reserved, or None without a quorum."""
        return self._ledger.high_water() if self.barrier(timeout_s) else None

    def outcome_of(self, key: int) -> str:
        """Return the key's outcome, or "" if it has not been executed."""
        return self._ledger.outcome(key) or ""
