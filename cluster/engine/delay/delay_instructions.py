"""The records that `DelayFlow` (`delay_flow.py`) handles, and the instructions that it returns to its shell."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.values.log.queues import QueueId


class TierPartition(NamedTuple):
    """A partition of a delay tier. `assignment` identifies one period of ownership, which alone completes offsets."""

    topic: str
    partition: int
    assignment: int


class TierRecord(NamedTuple):
    """A record of a delay tier. `placed_ms` is when it was written, by the clock of the node that wrote it."""

    offset: int
    placed_ms: int
    key: bytes | None
    value: bytes | None


class MovingRecord(NamedTuple):
    """A record that was read from a tier and whose offset is not completed yet."""

    tier_partition: TierPartition
    offset: int
    key: bytes
    value: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Move:
    """Write these records to `topic`, and call `moves_acked` once all in-sync replicas have acknowledged them.

    Retry a failed write unless its partition has been revoked.
    """

    topic: str
    records: Sequence[MovingRecord]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunHere:
    """Offer these due tasks to this node, then call `ran` or `requeue` for each.

    `is_taken_over` is true if a previous owner may have died while running them.
    """

    queue: QueueId
    records: Sequence[MovingRecord]
    is_taken_over: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """Stop reading the partition until the next `Resume`."""

    tier_partition: TierPartition


@dataclass(frozen=True, slots=True, kw_only=True)
class Resume:
    """Continue reading at `offset`, whether or not the partition is paused."""

    tier_partition: TierPartition
    offset: int


Instruction = Move | RunHere | Pause | Resume
