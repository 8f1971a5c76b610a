"""`quorate labels`: shows the lane learned for each handler and kind, and the measurements behind it."""

from __future__ import annotations

from dataclasses import asdict

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, seconds
from quorate.cluster.cli.tables import Columns, print_table, table_of
from quorate.cluster.cli.terminal import print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.views import LabelView


@with_client
def labels(client: Client, json_output: JsonOption = False) -> None:
    """Show the measured run time and assigned lane of each handler and kind."""
    rows = client.labels()
    if json_output:
        print_json([asdict(row) for row in rows])
        return
    columns: Columns[LabelView] = {
        "handler": lambda row: row.handler,
        "kind": lambda row: row.kind,
        "lane": lambda row: f"{row.lane} *" if row.routes else row.lane,
        "node": lambda row: row.node,
        "mean": lambda row: seconds(row.mean_s),
        "p95": lambda row: seconds(row.p95_s),
        "cpu": lambda row: seconds(row.cpu_s),
        "samples": lambda row: row.samples,
        "reason": lambda row: row.why,
    }
    print_table(table_of(rows, columns, "reason", caption="* new tasks are stored in this lane"))
