"""`quorate lanes`: shows the queued and running tasks per lane and node, and recent scheduling decisions.

Each node answers with a `LanesView`, whose `reasons` are its recent scheduling decisions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated, Any

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, answered, local_time, seconds
from quorate.cluster.cli.tables import new_table, print_table
from quorate.cluster.cli.terminal import print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.views import BacklogView, LanesView

LONGEST_SHOWN = 10
MEBIBYTE = 1024 * 1024


@with_client
def lanes(
    client: Client,
    why: Annotated[
        bool, typer.Option("--why", help="Also show recent scheduling decisions and their reasons.")
    ] = False,
    json_output: JsonOption = False,
) -> None:
    """Show the running and queued tasks in each lane, and the processes of each node and worker."""
    views = answered(client.lanes(with_reasons=why))
    if json_output:
        print_json([asdict(view) for view in views])
        return
    print_table(_lanes(views))
    print_table(_runners(views))
    if any(view.longest for view in views):
        print_table(_longest(views))
    print_table(backlog_table(views[0].backlog, title="cluster backlog"))  # every node reports the same
    if why:
        print_table(_reasons(views))


def _lanes(views: Sequence[LanesView]) -> Table:
    titles = "node", "lane", "running/slots", "queued", "backlog", "capacity", "mean run time", "p50 wait"
    table = new_table(*titles, title="lanes")
    for view in views:
        for lane in view.lanes:
            load = f"{lane.running}/{lane.slots}", str(lane.queued), seconds(lane.backlog_s), str(lane.room)
            table.add_row(view.node, lane.lane, *load, seconds(lane.mean_s), seconds(lane.median_wait_s))
    return table


def _runners(views: Sequence[LanesView]) -> Table:
    table = new_table("node", "pid", "mode", "tasks", "state", "running/slots", "memory", title="workers")
    for view in views:
        for runner in view.runners:
            tasks = "long" if runner.is_long else "short"
            load = f"{runner.running}/{runner.slots}", f"{runner.rss_bytes / MEBIBYTE:.0f} MiB"
            table.add_row(runner.worker or view.node, str(runner.pid), runner.form, tasks, runner.state, *load)
    return table


def _longest(views: Sequence[LanesView]) -> Table:
    table = new_table("task", "handler", "lane", "runs on", "running for", title="longest-running tasks")
    running = [(task, task.worker or view.node) for view in views for task in view.longest]
    for task, node in sorted(running, key=lambda row: row[0].running_s, reverse=True)[:LONGEST_SHOWN]:
        table.add_row(str(task.key), f"{task.handler} {task.kind}".rstrip(), task.lane, node, seconds(task.running_s))
    return table


def backlog_table(backlog: Sequence[BacklogView], **options: Any) -> Table:
    rows = ((entry.lane, entry.tasks, seconds(entry.seconds), "paused" if entry.paused else "") for entry in backlog)
    return new_table("lane", "unfinished tasks", "estimated work", "", rows=rows, **options)


def _reasons(views: Sequence[LanesView]) -> Table:
    reasons = sorted(
        (one.at_ms, one.worker or view.node, one.subject, one.decision, one.why)
        for view in views
        for one in view.reasons
    )
    rows = ((local_time(at_ms), *cells) for at_ms, *cells in reasons)
    title = "scheduling decisions, newest last"
    return new_table("time", "node", "subject", "decision", wrapped=["reason"], rows=rows, title=title)
