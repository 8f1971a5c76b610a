"""Mutants of the deduplication on which a repeated fan-out relies; see `registry.py`."""

from __future__ import annotations

from quorate.cluster.client.submitting.unique_scope import ScopedBatch
from quorate.consensus.ledger.bindings import Bindings


def bindings_end_with_their_task() -> None:
    Bindings._has_expired = lambda self, binding, now_ms: binding.key in self._executed  # type: ignore[method-assign]


def equal_calls_are_not_numbered() -> None:
    add = ScopedBatch.add
    ScopedBatch.add = lambda self, *call: add(ScopedBatch(), *call)  # type: ignore[method-assign]
