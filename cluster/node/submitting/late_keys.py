"""Records the *late keys*: those that a client got from a lost ledger, and submitted only after the recovery.

Any other key of that ledger that was not queued at the recovery is reported as unknown. A late key has a binding in the
ledger instead, which expires when its task finishes.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from quorate.cluster.values.formats.owner_record import LedgerLoss
from quorate.consensus import ConsensusError, KeyService


def record_late_keys(ledger: KeyService, loss: LedgerLoss, stored: Iterable[int], timeout_s: float) -> None:
    """Record the late keys among those just stored. A failure affects only the status of the waiting tasks."""
    if late := [(_binding_name(loss, key), key, 0) for key in stored if loss.had_ended(key)]:
        with suppress(ConsensusError, TimeoutError):
            ledger.bind_many(late, timeout_s=timeout_s)


def is_outcome_lost(ledger: KeyService, loss: LedgerLoss, key: int) -> bool:
    """Return whether a key without an outcome was neither queued at the recovery nor submitted since."""
    return loss.had_ended(key) and ledger.binding(_binding_name(loss, key)) is None


def _binding_name(loss: LedgerLoss, key: int) -> str:
    return f"cluster:late:{loss.at_ms}:{key}"
