"""`quorate tasks`: lists recently finished runs, newest first.

The runs come from the cluster's history.
"""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Annotated

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.past_times import past_ms, past_option
from quorate.cluster.cli.failures.task_text import TenantOption, arguments_cell, label, search_progress
from quorate.cluster.cli.known_handlers import HandlerOption, warn_if_unknown
from quorate.cluster.cli.outcome import JsonOption, key_argument, local_time, seconds
from quorate.cluster.cli.tables import Columns, print_table, table_of
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.views import HistoryPage, RunView, TaskFilter

NO_HISTORY = "this cluster keeps no history: its nodes run with --history-mb 0"


@with_client
def tasks(
    client: Client,
    keys: Annotated[list[int] | None, key_argument("Only runs of the tasks with these keys.")] = None,
    handler: HandlerOption = "",
    tenant: TenantOption = "",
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
    since: Annotated[str, past_option("--since", "Only runs that ended since")] = "",
    until: Annotated[str, past_option("--until", "Only runs that ended before")] = "",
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

    To find a task in any state by its arguments or tags, use `quorate search`.

    In Python, use `Client.history`.
    """
    task_filter = TaskFilter(
        keys=tuple(keys or ()),
        handler=handler,
        tenant=tenant,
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
    columns: Columns[RunView] = {
        "key": lambda run: run.key,
        "handler": lambda run: label(run.handler, run.kind, run),
        "arguments": arguments_cell,
        "state": lambda run: run.state,
        "ended": lambda run: local_time(run.ended_ms),
        "duration": lambda run: seconds(run.run_s) if run.run_s else "",
        "attempt": lambda run: run.attempt or "",
        "node": lambda run: run.node,
        "error": lambda run: run.error + (f" (retry at {local_time(run.again_ms)})" if run.again_ms else ""),
    }
    return table_of(runs, columns, "arguments", "error")


def _newest(client: Client, task_filter: TaskFilter, after: str, limit: int) -> tuple[list[RunView], HistoryPage]:
    """Return the newest `limit` runs and the last page, whose `left_out` is the sum over all pages."""
    found: list[RunView] = []
    left_out = 0
    with search_progress() as show_progress:
        while True:
            page = next(client.history(task_filter, cursor=after, limit=limit - len(found)))
            found += page.runs
            left_out, after = left_out + page.left_out, page.cursor
            show_progress(total=page.total, completed=page.looked)
            if not after or len(found) >= limit:
                return found, replace(page, left_out=left_out)


def _footer(count: int, last_page: HistoryPage) -> str:
    """Describe how far back the search went, what was left out, and how to get the next page."""
    searched = f", searched back to {local_time(last_page.back_to_ms)}"
    lines = [counted(count, "run") + (searched if last_page.back_to_ms else ": no task has finished yet")]
    if last_page.left_out:
        lines.append(f"{last_page.left_out} more ended in this period, but were not recorded because of high volume")
    if last_page.cursor:
        lines.append(f"for older runs, repeat the command with --after {last_page.cursor}")
    return "\n".join(lines)
