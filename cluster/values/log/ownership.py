"""Kafka partition ownership, as the parts that read partitions see it.

Nodes join no consumer group. Instead the ledger assigns partition *numbers*. The owner of number 3 reads partition 3 of
the task topic and of every topic for delayed tasks.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, Protocol


class Grant(NamedTuple):
    """This node's ownership of one partition number.

    Attributes:
        epoch: Increases whenever the number gets a new owner.
        is_clean: Whether the previous owner handed over gracefully. If not, a task may have crashed it.
        is_leaving: Whether to hand the partitions over now: stop dispatching, claim the running tasks in the ledger so
            that the next owner does not start them, and commit the offsets.
    """

    epoch: int
    is_clean: bool
    is_leaving: bool = False


class PartitionReader(Protocol):
    """A part that reads owned partitions in its own thread. Any thread may call these methods, and none waits."""

    def assign(self, grants: Mapping[int, Grant]) -> None:
        """Replace all grants. A number that is missing or has a new epoch was lost, and is dropped uncommitted."""

    def has_released(self, number: int, epoch: int) -> bool:
        """Return whether the handover of a leaving grant is complete."""

    @property
    def trouble(self) -> str:
        """Why this reader cannot consume from Kafka, or "" if it can."""
