"""Which cells are played with real processes: the many of `make matrix`, and the few of `make test`, chosen by risk.

Where a node is killed decides most, so that fault is tried at every point. The others are tried where they meet something half done.
"""

from __future__ import annotations

from typing import Final

from quorate.executor import Guarantee
from tests.matrix.cells import Cell, Fault, cells, why_senseless

AT: Final = {
    Fault.NODE_PAUSED: {
        "after-ack",
        "delivered",
        "before-claim",
        "after-claim",
        "before-run",
        "begun",
        "in-effect",
        "after-effect",
        "after-outcome",
        "mark-sent",
        "before-offset",
        "after-retry",
        "recovery-claimed",
        "recovery-answered",
    },
    Fault.LEADER_KILLED: {"reserved", "before-claim", "after-effect", "mark-sent", "after-retry", "recovery-answered"},
    Fault.BROKER_KILLED: {
        "before-produce",
        "delivered",
        "after-effect",
        "after-outcome",
        "before-offset",
        "before-retry",
        "retry-due",
        "before-dead",
        "after-doubt",
    },
    Fault.ALL_KILLED: {
        "after-ack",
        "after-claim",
        "begun",
        "after-effect",
        "mark-sent",
        "mark-committed",
        "after-retry",
        "recovery-asked",
        "after-dead",
        "given-back",
    },
}
EXACTLY, AT_LEAST, AT_MOST = Guarantee.EXACTLY_ONCE, Guarantee.AT_LEAST_ONCE, Guarantee.AT_MOST_ONCE
FEW: Final = (  # in this order: what leaves the cluster whole comes first
    ("in-effect", EXACTLY, Fault.WORKER_KILLED),
    ("after-effect", EXACTLY, Fault.WORKER_KILLED),
    ("after-effect", AT_MOST, Fault.WORKER_KILLED),
    ("check-asked", EXACTLY, Fault.WORKER_KILLED),
    ("after-claim", EXACTLY, Fault.NODE_KILLED),
    ("begun", AT_MOST, Fault.NODE_KILLED),
    ("after-effect", EXACTLY, Fault.NODE_KILLED),
    ("mark-sent", AT_LEAST, Fault.NODE_KILLED),
    ("after-retry", EXACTLY, Fault.NODE_KILLED),
    ("recovery-asked", EXACTLY, Fault.NODE_KILLED),
    ("before-run", EXACTLY, Fault.NODE_PAUSED),
    ("begun", EXACTLY, Fault.NODE_PAUSED),
    ("after-effect", AT_MOST, Fault.NODE_PAUSED),
    ("mark-sent", EXACTLY, Fault.LEADER_KILLED),
    ("before-offset", AT_LEAST, Fault.BROKER_KILLED),
    ("after-effect", EXACTLY, Fault.ALL_KILLED),
)


CLAIMED_POINTS: Final = {"before-claim", "after-claim", "recovery-claimed"}


def many() -> list[Cell]:
    """A first at-least-once run is only claimed of a partition that was just taken over with a backlog: that is left to the simulation."""
    return [
        cell
        for cell in cells()
        if why_senseless(cell) is None
        and not (cell.guarantee is AT_LEAST and cell.point.name in CLAIMED_POINTS)
        and (cell.fault in (Fault.WORKER_KILLED, Fault.NODE_KILLED) or cell.point.name in AT[cell.fault])
    ]


def few() -> list[Cell]:
    wanted = {named: place for place, named in enumerate(FEW)}
    found = [cell for cell in cells() if (cell.point.name, cell.guarantee, cell.fault) in wanted]
    return sorted(found, key=lambda cell: wanted[cell.point.name, cell.guarantee, cell.fault])
