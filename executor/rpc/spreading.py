"""Decides which node a remote worker with `spread` joins, and when it moves to another. This module does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from random import Random

SURPLUS_MIN = 2  # with a difference of one, a move would only swap the two counts


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeLoad:
    """A node's number of workers with the same handlers. `workers` is `None` if it responded without a count."""

    workers: int | None = None
    is_drained: bool = False


def least_loaded(loads: Mapping[str, NodeLoad], random: Random) -> str:
    """Return the node with the fewest workers, among at least one. A drained node is the last resort.

    A node without a count ties with the best, so that it gets neither all workers nor none during a rolling upgrade.
    """
    candidates = {node: load for node, load in loads.items() if not load.is_drained} or loads
    fewest = min((load.workers for load in candidates.values() if load.workers is not None), default=None)
    return random.choice([node for node, load in candidates.items() if load.workers in (None, fewest)])


def should_move(current: str, loads: Mapping[str, NodeLoad]) -> bool:
    """Return whether a worker should leave the node `current`, whose count includes that worker."""
    own = loads.get(current)
    if own is None or own.workers is None:
        return False
    others = [load.workers for node, load in loads.items() if node != current and not load.is_drained]
    if own.is_drained:
        return bool(others)
    return any(workers is not None and own.workers - workers >= SURPLUS_MIN for workers in others)
