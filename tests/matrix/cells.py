"""The cells of the failure matrix, and the outcomes that are allowed for each.

A cell combines a crash point in a task's life, a guarantee and a fault. The allowed outcomes come from
docs/use/guarantees.md, so any other outcome is a bug.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator
from dataclasses import dataclass

from quorate.executor import Guarantee
from tests.matrix.points import POINTS, Course, Point, Who


class Fault(enum.Enum):
    WORKER_KILLED = "worker killed"
    NODE_KILLED = "node killed"
    NODE_PAUSED = "node paused"  # SIGSTOP for longer than its lease, then SIGCONT
    LEADER_KILLED = "leader killed"  # another node, the leader of the group
    BROKER_KILLED = "broker killed"  # and started again
    ALL_KILLED = "all nodes killed"  # at once, and started again


class End(enum.Enum):
    """How the key ended in the ledger."""

    DONE = "done"
    DEAD = "dead"
    ABANDONED = "abandoned"
    IN_DOUBT = "in doubt"


@dataclass(frozen=True, slots=True, kw_only=True)
class Cell:
    point: Point
    guarantee: Guarantee
    fault: Fault

    @property
    def name(self) -> str:
        return f"{self.point.name} / {self.guarantee.value} / {self.fault.value}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Ending:
    """An outcome of a cell. `effects` is the number of effects that the witness recorded."""

    end: End
    effects: int


def cells() -> Iterator[Cell]:
    """Yield all combinations, including those that do not apply."""
    for point in POINTS:
        for guarantee in Guarantee:
            for fault in Fault:
                yield Cell(point=point, guarantee=guarantee, fault=fault)


def why_inapplicable(cell: Cell) -> str | None:
    """Return why this cell does not apply, or None if it does."""
    if cell.guarantee not in cell.point.guarantees:
        return cell.point.why_not
    if cell.fault is Fault.WORKER_KILLED and cell.point.who is not Who.WORKER:
        return "no worker has the task"
    return None


def why_not_allowed(cell: Cell, ending: Ending) -> str | None:
    """Return how this outcome violates the cell's guarantee, or None if it does not."""
    end, effects, course = ending.end, ending.effects, cell.point.course
    if end is End.DONE and effects == 0:
        return "it is done, and its effect never happened"
    match cell.guarantee:
        case Guarantee.EXACTLY_ONCE if effects > 1:
            return f"an exactly-once task had {effects} effects"
        case Guarantee.AT_MOST_ONCE if effects > 1:
            return f"an at-most-once task had {effects} effects"
    match end:
        case End.DEAD if course is not Course.DEAD and cell.guarantee is not Guarantee.AT_MOST_ONCE:
            return "it is dead, though it may be tried again"
        case End.ABANDONED if cell.guarantee is not Guarantee.AT_MOST_ONCE:
            return "only an at-most-once task may be abandoned"
        case End.IN_DOUBT if course is not Course.DOUBT:
            return "it is in doubt, though its check can tell"
    return None
