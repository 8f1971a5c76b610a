"""A model of Kafka: partitions, committed offsets and the delay tiers.

A node that was expelled cannot commit until it has joined again. Any other node can commit any partition, including one
that it no longer owns, so the node itself must decide which offsets it may complete.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quorate.cluster.engine.life.claimed_task import Record

if TYPE_CHECKING:
    from tests.claims.node import SimNode


@dataclass(frozen=True, slots=True, kw_only=True)
class Stored:
    """A task record."""

    key: int
    after: int = 0
    uncounted: int = 0
    deaths: int = 0


def uncounted_of(record: Record) -> int:
    """Return `Stored.uncounted`, which travels in the record's bytes as it does on a real node."""
    return int(record.value)


@dataclass(slots=True, kw_only=True)
class Partition:
    records: list[Stored] = field(default_factory=list)
    committed: int = 0
    owner: SimNode | None = None

    @property
    def lag(self) -> int:
        return len(self.records) - self.committed


class Kafka:
    def __init__(self, partitions: int) -> None:
        self.partitions = [Partition() for _ in range(partitions)]
        self.waiting = 0  # records on the delay tiers
        self.dead: list[int] = []
        self.results: list[int] = []

    def commit(self, node: SimNode, number: int, offset: int) -> bool:
        if node.is_expelled or not node.is_alive:
            return False
        self.partitions[number].committed = offset
        return True

    def is_empty(self) -> bool:
        return not self.waiting and all(each.lag <= 0 for each in self.partitions)
