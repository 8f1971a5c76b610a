"""Stores two facts about the cluster in its ledger: its ID, and the first key after a lost ledger.

The ledger has no fields for them. Every format keeps each in a *binding*, an entry in the table of idempotency keys,
which has a task key and an expiry time. Only this module knows that layout:

    Binding               Task key                              Expiry time
    cluster:identity      any reserved key                      2**61 plus random bits; in hexadecimal, the ID
    cluster:lost ledger   the highest key of the lost ledger    2**61

The functions that wait for a quorum raise `ConsensusError` and `TimeoutError`.
"""

from __future__ import annotations

import secrets

from quorate.consensus import KeyService, StoredLedger

_IDENTITY = "cluster:identity"
_LOST_LEDGER = "cluster:lost ledger"
_RANDOM_BITS = 61
_NEVER_MS = 1 << _RANDOM_BITS


def cluster_id(ledger: KeyService | StoredLedger) -> str:
    """Return the cluster's ID from the local replica, or "" if that has none."""
    binding = ledger.binding(_IDENTITY)
    return "" if binding is None else f"{binding.until_ms:x}"


def agree_on_cluster_id(ledger: KeyService) -> str:
    """Return the cluster's ID, and choose one if a quorum has none. If several nodes choose, the first one wins."""
    ledger.barrier()
    if not cluster_id(ledger):
        [key] = ledger.reserve(1)
        _store(ledger, _IDENTITY, key, _NEVER_MS + secrets.randbits(_RANDOM_BITS))
    return cluster_id(ledger)


def lost_keys_end(ledger: KeyService) -> int:
    """Return the key below which a lost ledger has issued keys, or 0 if none was lost."""
    binding = ledger.binding(_LOST_LEDGER)
    return 0 if binding is None else binding.key + 1


def store_lost_keys_end(ledger: KeyService, end: int) -> None:
    _store(ledger, _LOST_LEDGER, end - 1, _NEVER_MS)


def forget_identity(stored: StoredLedger) -> None:
    """Remove both facts, so that a node with this ledger takes over the topics as a new cluster would."""
    stored.unbind(_IDENTITY)
    stored.unbind(_LOST_LEDGER)


def _store(ledger: KeyService, name: str, key: int, until_ms: int) -> None:
    ledger.confirm(name, ledger.bind(name, key, until_ms).key)
