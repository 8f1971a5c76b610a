"""`quorate tasks`: lists recently finished runs, newest first.

The runs come from the cluster's history. Under high load, some successful runs are counted but not recorded; a page of
the history reports their number as `left_out`.
"""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.past_times import past_ms
from quorate.cluster.cli.known_handlers import HandlerOption, warn_if_unknown
from quorate.cluster.cli.outcome import JsonOption, key_argument, local_time, seconds
from quorate.cluster.cli.terminal import echo, print_json, print_table
from quorate.cluster.client.client import Client
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.views import HistoryPage, RunView, TaskFilter

NO_HISTORY = "this cluster keeps no history: its nodes run with --history-mb 0"


@with_client
def tasks(
    client: Client,
    keys: Annotated[list[int] | None, key_argument("Only runs of the tasks with these keys.")] = None,
    handler: HandlerOption = "",
    state: Annotated[
        str,
        typer.Option(
            "--state",
            metavar="|".join(RunState),
            help="Only runs that ended in this state. A failed run is one that is retried.",
        ),
    ] = "",
    error: Annotated[
        str, typer.Option("--error", metavar="TEXT", help="Only runs whose error contains this text.")
    ] = "",
    since: Annotated[
        str,
        typer.Option(
            "--since",
            metavar="AGO|TIME",
            help="Only runs that ended since this time: 90s, 15m, 2h or 3d ago, or 2026-01-31T12:00 (local time).",
        ),
    ] = "",
    until: Annotated[
        str,
        typer.Option(
            "--until", metavar="AGO|TIME", help="Only runs that ended before this time, in the same format as --since."
        ),
    ] = "",
    node: Annotated[str, typer.Option("--node", metavar="NAME", help="Only runs on this node.")] = "",
    limit: Annotated[int, typer.Option(min=1, max=100_000, help="Maximum number of runs, newest first.")] = 50,
    after: Annotated[
        str,
        typer.Option(
            "--after", metavar="CURSOR", help="Continue from the cursor printed at the end of the previous page."
        ),
    ] = "",
    json_output: JsonOption = False,
) -> None:
    """List recently finished runs, newest first.

    For queued and running tasks, use `quorate queue list`.
    """
    task_filter = TaskFilter(
        keys=tuple(keys or ()),
        handler=handler,
        state=state,
        node=node,
        since_ms=past_ms("--since", since),
        until_ms=past_ms("--until", until),
        error=error,
    )
    found, last_page = _newest(client, task_filter, after, limit)
    if json_output:
        paging = {name: value for name, value in asdict(last_page).items() if name != "runs"}
        print_json({"runs": [asdict(run) for run in found], **paging})
        return
    if not last_page.is_kept:
        echo(NO_HISTORY)
        return
    if found:
        print_table(runs_table(found))
    elif handler:
        warn_if_unknown(client, handler)
    echo(_footer(len(found), last_page))


def runs_table(runs: list[RunView]) -> Table:
    table = Table()
    for column in ("key", "handler", "state", "ended", "duration", "attempt", "node", "error"):
        table.add_column(column, no_wrap=column != "error")
    for run in runs:
        retry = f" (retry at {local_time(run.again_ms)})" if run.again_ms else ""
        table.add_row(
            str(run.key),
            f"{run.handler} {run.kind}".strip(),
            run.state,
            local_time(run.ended_ms),
            seconds(run.run_s) if run.run_s else "",
            str(run.attempt or ""),
            run.node,
            run.error + retry,
        )
    return table


def _newest(client: Client, task_filter: TaskFilter, after: str, limit: int) -> tuple[list[RunView], HistoryPage]:
    """Return the newest `limit` runs and the last page, whose `left_out` is the sum over all pages."""
    found: list[RunView] = []
    left_out = 0
    with Progress(TextColumn("searching"), BarColumn(), console=Console(stderr=True), transient=True) as progress:
        bar = progress.add_task("searching", total=None)
        while True:
            page = next(client.history(task_filter, cursor=after, limit=limit - len(found)))
            found += page.runs
            left_out, after = left_out + page.left_out, page.cursor
            progress.update(bar, total=page.total, completed=page.looked)
            if not after or len(found) >= limit:
                return found, replace(page, left_out=left_out)


def _footer(count: int, last_page: HistoryPage) -> str:
    """Describe how far back the search went, what was left out, and how to get the next page."""
    runs = f"{count} runs" if count != 1 else "1 run"
    lines = [
        f"{runs}, searched back to {local_time(last_page.back_to_ms)}"
        if last_page.back_to_ms
        else f"{runs}: no task has finished yet"
    ]
    if last_page.left_out:
        lines.append(
            f"{last_page.left_out} more succeeded in this period, but were not recorded individually because of high volume"
        )
    if last_page.cursor:
        lines.append(f"for older runs, repeat the command with --after {last_page.cursor}")
    return "\n".join(lines)
