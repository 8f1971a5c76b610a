"""`quorate labels`: shows the lane learned for each handler and kind, and the measurements behind it."""

from __future__ import annotations

from dataclasses import asdict

from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, seconds
from quorate.cluster.cli.terminal import print_json, print_table
from quorate.cluster.client.client import Client


@with_client
def labels(client: Client, json_output: JsonOption = False) -> None:
    """Show the measured run time and assigned lane of each handler and kind."""
    rows = client.labels()
    if json_output:
        print_json([asdict(row) for row in rows])
        return
    table = Table(caption="* new tasks are stored in this lane")
    for title in ("handler", "kind", "lane", "node", "mean", "p95", "cpu", "samples"):
        table.add_column(title, no_wrap=True)
    table.add_column("reason")
    for row in rows:
        table.add_row(
            row.handler,
            row.kind,
            f"{row.lane} *" if row.routes else row.lane,  # `routes`: whether new tasks go to this lane
            row.node,
            seconds(row.mean_s),
            seconds(row.p95_s),
            seconds(row.cpu_s),
            str(row.samples),
            row.why,
        )
    print_table(table)
