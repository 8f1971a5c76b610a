"""The tables that a node adds to the ledger, for code that opens a stored ledger without a node.

The *ledger* is the state that Raft replicates to every node. A *table* is one part of that state, with its own commands
and snapshot format.
"""

from __future__ import annotations

from quorate.cluster.engine.tables.cancels import CancelsTable
from quorate.cluster.engine.tables.cluster_version import VersionTable
from quorate.cluster.engine.tables.labels import LabelsTable
from quorate.cluster.engine.tables.limits import LimitsTable
from quorate.cluster.engine.tables.partitions import PartitionsTable
from quorate.cluster.engine.tables.schedules import SchedulesTable
from quorate.cluster.engine.tables.task_order import OrderTable
from quorate.consensus import Table


def new_tables() -> list[Table]:
    """Return an empty instance of each table."""
    return [
        LimitsTable(),
        LabelsTable(),
        SchedulesTable(),
        CancelsTable(),
        VersionTable(),
        PartitionsTable(),
        OrderTable(),
    ]
