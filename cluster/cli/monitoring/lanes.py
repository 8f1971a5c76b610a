"""`quorate lanes`: shows the queued and running tasks per lane and node, and recent scheduling decisions.

Each node answers with a `LanesView`, whose `reasons` are its recent scheduling decisions.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import NO_NODE, JsonOption, local_time, seconds
from quorate.cluster.cli.terminal import print_json, print_table
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Unavailable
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
    """Show the running and queued tasks in each lane, and each node's workers."""
    views = client.lanes(with_reasons=why)
    if not views:
        raise Unavailable(NO_NODE)
    if json_output:
        print_json([asdict(view) for view in views])
        return
    print_table(_lanes(views))
    print_table(_runners(views))
    if any(view.longest for view in views):
        print_table(_longest(views))
    print_table(_backlog(views[0].backlog))  # every node reports the backlog of the whole cluster
    if why:
        print_table(_reasons(views))


def _lanes(views: Sequence[LanesView]) -> Table:
    table = Table(title="lanes")
    for title in ("node", "lane", "running/slots", "queued", "backlog", "capacity", "mean run time", "p50 wait"):
        table.add_column(title, no_wrap=True)
    for view in views:
        for lane in view.lanes:
            table.add_row(
                view.node,
                lane.lane,
                f"{lane.running}/{lane.slots}",
                str(lane.queued),
                seconds(lane.backlog_s),
                str(lane.room),  # how many more tasks the lane would accept now
                seconds(lane.mean_s),
                seconds(lane.median_wait_s),
            )
    return table


def _runners(views: Sequence[LanesView]) -> Table:
    table = Table(title="workers")
    for title in ("node", "pid", "mode", "tasks", "state", "running/slots", "memory"):
        table.add_column(title, no_wrap=True)
    for view in views:
        for runner in view.runners:
            table.add_row(
                view.node,
                str(runner.pid),
                runner.form,
                "long" if runner.is_long else "short",
                runner.state,
                f"{runner.running}/{runner.slots}",
                f"{runner.rss_bytes / MEBIBYTE:.0f} MiB",
            )
    return table


def _longest(views: Sequence[LanesView]) -> Table:
    table = Table(title="longest-running tasks")
    for title in ("task", "handler", "lane", "node", "running for"):
        table.add_column(title, no_wrap=True)
    running = [(task, view.node) for view in views for task in view.longest]
    for task, node in sorted(running, key=lambda row: row[0].running_s, reverse=True)[:LONGEST_SHOWN]:
        table.add_row(str(task.key), f"{task.handler} {task.kind}".rstrip(), task.lane, node, seconds(task.running_s))
    return table


def _backlog(backlog: Sequence[BacklogView]) -> Table:
    table = Table(title="cluster backlog")
    for title in ("lane", "unfinished tasks", "estimated work", ""):
        table.add_column(title, no_wrap=True)
    for entry in backlog:
        table.add_row(entry.lane, str(entry.tasks), seconds(entry.seconds), "paused" if entry.paused else "")
    return table


def _reasons(views: Sequence[LanesView]) -> Table:
    table = Table(title="scheduling decisions, newest last")
    for title in ("time", "node", "subject", "decision"):
        table.add_column(title, no_wrap=True)
    table.add_column("reason")
    rows = sorted(
        (reason.at_ms, view.node, reason.subject, reason.decision, reason.why)
        for view in views
        for reason in view.reasons
    )
    for at_ms, node, subject, decision, reason in rows:
        table.add_row(local_time(at_ms), node, subject, decision, reason)
    return table
