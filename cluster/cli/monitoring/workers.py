"""`quorate workers`: lists the workers of the whole cluster."""

from __future__ import annotations

from dataclasses import asdict

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, local_time
from quorate.cluster.cli.tables import Columns, print_table, table_of
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.node.monitoring.health import unready_workers
from quorate.cluster.values.views import WorkerView

COLUMNS: Columns[WorkerView] = {
    "worker": lambda one: one.name,
    "node": lambda one: one.node,
    "state": lambda one: one.state,
    "version": lambda one: one.version,
    "running/slots": lambda one: f"{one.running}/{one.slots}" if one.node else "",
    "done": lambda one: one.done if one.node else "",
    "failed": lambda one: one.failed if one.node else "",
    "since": lambda one: local_time(one.since_ms) if one.node else "",
    "handlers": lambda one: f"{one.handler_count} in {one.source}" if one.source else "",
}


@with_client
def workers(client: Client, json_output: JsonOption = False) -> None:
    """List the cluster's workers with their host node, state and load.

    The counts of runs start when a worker connects to its host.
    """
    views = client.workers()
    if json_output:
        print_json([asdict(view) for view in views])
    elif not views:
        echo("the cluster has no workers: start one with `quorate worker`")
    else:
        print_table(table_of(views, COLUMNS, "handlers"))
        for line in unready_workers(views):
            echo(line)
