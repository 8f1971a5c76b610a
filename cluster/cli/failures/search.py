"""`quorate search`: finds tasks in any state."""

from __future__ import annotations

import re
from dataclasses import asdict, replace
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.task_text import arguments_cell, label
from quorate.cluster.cli.outcome import JsonOption, local_time
from quorate.cluster.cli.tables import Columns, print_table, table_of
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.caller import local_query
from quorate.cluster.client.client import Client
from quorate.cluster.values.views import FoundTask, SearchPage

_PHRASE = re.compile(r'(error:)([^"]*\s[^"]*)')  # as the shell passes on error:"timed out"

COLUMNS: Columns[FoundTask] = {
    "key": lambda task: task.key,
    "handler": lambda task: label(task.description.handler, task.description.kind, task.description),
    "arguments": lambda task: arguments_cell(task.description),
    "state": lambda task: task.state.value,
    "submitted": lambda task: local_time(task.description.submitted_ms),
    "details": lambda task: _details(task),
}


@with_client
def search(
    client: Client,
    terms: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[TERM]...",
            help="Words in a task's arguments, tags, alias, error, handler or tenant, and filters such as tag:job-7, "
            "alias:, error:, handler:, tenant:, state:dead, parent:KEY, since:2h and until:.",
        ),
    ] = None,
    limit: Annotated[int, typer.Option(min=1, max=100_000, help="Maximum number of tasks.")] = 50,
    after: Annotated[
        str,
        typer.Option(
            "--after", metavar="CURSOR", help="Continue from the cursor printed at the end of the previous page."
        ),
    ] = "",
    json_output: JsonOption = False,
) -> None:
    """Find tasks in any state by their arguments, tags, alias, error, handler, tenant or time.

    A task must match all terms. Unfinished tasks come first, then dead ones, then the others from the newest.
    """
    quoted = (f'{phrase[1]}"{phrase[2]}"' if (phrase := _PHRASE.fullmatch(term)) else term for term in terms or ())
    query, found, total = local_query(" ".join(quoted)), dict[int, FoundTask](), SearchPage(tasks=(), cursor=after)
    while True:
        page = next(client.search(query, cursor=total.cursor, limit=limit - len(found)))
        tasks = {task.key: task for task in page.tasks if task.key not in found}
        if tasks and not json_output:
            print_table(table_of(list(tasks.values()), COLUMNS, "arguments", "details"))
        found |= tasks
        total = replace(page, back_to_ms=page.back_to_ms or total.back_to_ms, left_out=total.left_out + page.left_out)
        if not page.cursor or len(found) >= limit:
            break
    if json_output:
        print_json(asdict(total) | {"tasks": [asdict(task) | {"state": task.state.value} for task in found.values()]})
    else:
        echo(_footer(len(found), total))


def _details(task: FoundTask) -> str:
    described = task.description
    lines = (
        task.due_ms and f"due {local_time(task.due_ms)}",
        task.ended_ms and f"ended {local_time(task.ended_ms)}",
        described.parent and f"submitted by {described.parent}",
        described.retry_of and f"retry of {described.retry_of}",
        task.retried_as and f"retried as {task.retried_as}",
        described.error,
    )
    return "\n".join(line for line in lines if isinstance(line, str) and line)


def _footer(count: int, total: SearchPage) -> str:
    """Say how far back the search went, what it could not see, and how to continue."""
    lines = [counted(count, "task")]
    if total.back_to_ms:
        lines[0] += f", searched the history back to {local_time(total.back_to_ms)}"
    if not total.is_kept:
        lines.append("only unfinished and dead tasks were searched: the nodes run with --history-mb 0")
    if total.left_out:
        lines.append(f"{total.left_out} runs in this period were not recorded because of high volume")
    if total.cursor:
        lines.append(f"to search further, repeat the command with --after {total.cursor}")
    return "\n".join(lines)
