"""`quorate queue`: counts and lists unfinished tasks, and runs delayed tasks early.

An *unfinished* task is waiting, running, delayed or awaiting a retry.
"""

from __future__ import annotations

import time
from dataclasses import asdict, replace
from typing import Annotated

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.task_text import TenantOption, arguments_cell, as_json, label
from quorate.cluster.cli.known_handlers import HandlerOption, warn_if_unknown
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, KeysArgument, WhoOption, local_time, seconds
from quorate.cluster.cli.tables import print_table
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.node.queues.unfinished_pages import RUNNING, STATES, WAITING
from quorate.cluster.values.views import UnfinishedPage, UnfinishedView

queue = typer.Typer(no_args_is_help=True, help="Count and list waiting, running, delayed and retrying tasks.")


@queue.command("counts")
@with_client
def count_tasks(client: Client, json_output: JsonOption = False) -> None:
    """Show each handler's waiting and running tasks, the age of the oldest, and why a queue is not moving.

    In Python, use `Client.queues`.
    """
    view = client.queues()
    if json_output:
        print_json(asdict(view))
        return
    table = Table("handler")
    for column in ("waiting", "running", "in doubt", "oldest"):
        table.add_column(column, justify="right")
    table.add_column("reason")
    for counts in view.queues:
        numbers = (str(counts.waiting), str(counts.running), str(counts.in_doubt or ""))
        table.add_row(counts.handler, *numbers, _age(counts.since_ms), counts.detail)
    print_table(table)
    if not view.is_complete:
        echo("some partitions are changing owners, so these counts may be out of date", err=True)


@queue.command("list")
@with_client
def list_tasks(
    client: Client,
    state: Annotated[
        str, typer.Option("--state", metavar="|".join(STATES), help="State of the tasks. A due retry is waiting.")
    ] = WAITING,
    handler: HandlerOption = "",
    tenant: TenantOption = "",
    limit: Annotated[int, typer.Option(min=1, max=100_000, help="Maximum number of tasks.")] = 50,
    after: Annotated[
        str, typer.Option("--after", metavar="CURSOR", help="Continue from the cursor printed with the previous page.")
    ] = "",
    json_output: JsonOption = False,
) -> None:
    """List unfinished tasks with their arguments.

    Use `quorate explain KEY` for a task's traceback, and `quorate cancel KEY` to cancel it.

    In Python, use `Client.unfinished` or `Client.delayed`.
    """
    # Fetch one page at a time, each no larger than the rest of the limit, so that the final cursor skips no task.
    found, is_complete = list[UnfinishedView](), True
    while True:
        remaining = limit - len(found)
        page = next(
            client.unfinished(
                state, handler=handler, tenant=tenant, with_arguments=json_output, cursor=after, limit=remaining
            )
        )
        found += page.tasks
        after, is_complete = page.cursor, is_complete and page.is_complete
        if not after or len(found) >= limit:
            break
    page = replace(page, tasks=tuple(found), is_complete=is_complete)
    if json_output:
        print_json({"tasks": list(map(as_json, found)), "cursor": page.cursor, "is_complete": is_complete})
        return
    if not found and handler:
        warn_if_unknown(client, handler)
    _print_page(page, state)


@queue.command("run")
@with_client
def run_now(client: Client, keys: KeysArgument, who: WhoOption = None, json_output: JsonOption = False) -> None:
    """Run delayed or retrying tasks now, instead of at their due time.

    Pauses and limits still apply. Exits with status 1 if a task was left unchanged.

    In Python, use `Client.run_now`.
    """
    answers = client.run_now(keys, who=who)
    if json_output:
        print_json([asdict(answer) for answer in answers])
    else:
        for answer in answers:
            echo(f"{answer.key} unchanged: {answer.error}" if answer.error else f"{answer.key} is due now")
    if any(answer.error for answer in answers):
        raise typer.Exit(EXIT_FAILED)


def _print_page(page: UnfinishedPage, state: str) -> None:
    if page.tasks:
        table = Table()
        when = {WAITING: "submitted", RUNNING: "running"}.get(state, "due")
        for column in ("key", "handler", when, "arguments", "last error"):
            table.add_column(column, no_wrap=column in ("key", when), overflow="fold")
        for task in page.tasks:
            error = f"attempt {task.failed_attempts}: {task.error}" if task.failed_attempts else ""
            handler = label(task.handler, task.kind, task.description)
            table.add_row(str(task.key), handler, _when(task), arguments_cell(task.description), error)
        print_table(table)
    echo(counted(len(page.tasks), f"{state} task"))
    if page.cursor:
        echo(f"for more, repeat the command with --after {page.cursor}")
    if not page.is_complete:
        echo("tasks may be missing: a node did not respond, or there are too many delayed tasks to search", err=True)


def _when(task: UnfinishedView) -> str:
    """Return how long and where a task has been running, or else its due time or submit time."""
    return f"{_age(task.started_ms)} on {task.node}" if task.node else local_time(task.due_ms or task.submitted_ms)


def _age(since_ms: int) -> str:
    return seconds(time.time() - since_ms / 1000) if since_ms else ""
