"""Looks a task up by its idempotency key."""

from __future__ import annotations

from quorate.cluster.node.dependencies.links import Outcomes
from quorate.cluster.values.task import UNIQUE_VALUE


def key_of_unique(ledger: Outcomes, value: str, now_ms: int) -> int:
    """Return the key that a submit with `unique=value` would get, or 0 if it would create a task."""
    binding = ledger.binding(UNIQUE_VALUE + value)
    if binding is None or (binding.until_ms <= now_ms and ledger.outcome(binding.key) is not None):
        return 0  # the ledger removes an expired binding only later
    return binding.key
