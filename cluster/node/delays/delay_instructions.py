"""The records that `DelayFlow` (`delay_flow.py`) handles, and the instructions that it returns to its caller.

`DelayFlow` decides when a record moves on or runs, but does no I/O. Its caller carries out these instructions and
reports back through the `DelayFlow` methods that they name. An offset is *completed*, and may be committed, once its
record has been moved or its task has run.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.values.log.queues import QueueId


class TierPartition(NamedTuple):
    """A partition of a delay tier, during one period in which this node owns it.

    `assignment` identifies that period. A record that was read in one period cannot complete an offset in another.
    """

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

    The tasks all have the handler, priority and tenant that `queue` names. `is_taken_over` is true if the partition's
    previous owner may have died while running them.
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
