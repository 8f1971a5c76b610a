"""The tables that a node adds to the ledger, for code that opens a stored ledger without a node.

A *table* is one part of the ledger, with its own commands and snapshot format.
"""

from __future__ import annotations

from quorate.cluster.node.cancels.cancels_table import CancelsTable
from quorate.cluster.node.handlers.labels_table import LabelsTable
from quorate.cluster.node.limits.limits_table import LimitsTable
from quorate.cluster.node.members.cluster_version import VersionTable
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.partitions.partitions_table import PartitionsTable
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.node.schedules.schedules_table import SchedulesTable
from quorate.cluster.node.submitting.aliases import AliasTable
from quorate.consensus import Table


def new_tables() -> list[Table]:
    """Return an empty instance of each table."""
    orders, permits, aliases = OrderTable(), PermitsTable(), AliasTable()
    return [
        LimitsTable(),
        LabelsTable(),
        SchedulesTable(),
        CancelsTable(),
        VersionTable(),
        PartitionsTable(),
        orders,
        orders.bursts,
        permits,
        permits.pauses,
        WorkersTable(),
        aliases.changes,
        aliases,
    ]
