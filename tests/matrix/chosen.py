"""Selects the cells of the failure matrix that run with real processes: `many` in `make matrix`, `few` in `make test`.

Worker and node kills are tried at every point. Other faults are tried where they can interrupt something.
"""

from __future__ import annotations

from typing import Final

from quorate.executor import Guarantee
from tests.matrix.cells import Cell, Fault, cells, why_inapplicable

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
FEW: Final = (  # faults that leave the cluster intact come first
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
    """Return the cells for `make matrix`.

    Claims of a first at-least-once run are only simulated, since they need a partition takeover with a backlog.
    """
    return [
        cell
        for cell in cells()
        if why_inapplicable(cell) is None
        and not (cell.guarantee is AT_LEAST and cell.point.name in CLAIMED_POINTS)
        and (cell.fault in (Fault.WORKER_KILLED, Fault.NODE_KILLED) or cell.point.name in AT[cell.fault])
    ]


def few() -> list[Cell]:
    wanted = {named: index for index, named in enumerate(FEW)}
    found = [cell for cell in cells() if (cell.point.name, cell.guarantee, cell.fault) in wanted]
    return sorted(found, key=lambda cell: wanted[cell.point.name, cell.guarantee, cell.fault])
