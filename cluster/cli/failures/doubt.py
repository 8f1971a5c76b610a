"""`quorate doubt`: inspects and resolves tasks in doubt, and lists possible duplicate effects.

The commands `list`, `show` and `resolve` let an operator decide whether a task in doubt runs again.

When a node's session ends, another session can take over its tasks. If the original run still finishes after that, it
is *overtaken*, and the effect may have happened twice. The command `overtaken` lists these runs.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.dead import print_attempts
from quorate.cluster.cli.failures.task_text import arguments_cell, as_json, decoded_arguments, label
from quorate.cluster.cli.outcome import (
    EXIT_FAILED,
    JsonOption,
    KeysArgument,
    OptionalKeysArgument,
    WhoOption,
    error_exit,
    local_time,
)
from quorate.cluster.cli.tables import Columns, print_table, table_of
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import DoubtView, OvertakenView

ERRORS_SHOWN = 5

doubt = typer.Typer(
    no_args_is_help=True, help="Inspect and resolve tasks in doubt, which may or may not have had their effect."
)


@doubt.command("list")
@with_client
def list_doubts(
    client: Client,
    limit: Annotated[int, typer.Option(min=1, max=1_000_000, help="Maximum number of tasks, lowest key first.")] = 100,
    json_output: JsonOption = False,
) -> None:
    """List the tasks in doubt, with the reason why each check was inconclusive.

    In Python, use `Client.doubts`.
    """
    shown: list[DoubtView] = []
    count = 0
    for page in client.doubts(with_tasks=not json_output):
        count = page.total
        shown += page.doubts[: limit - len(shown)]
        if len(shown) >= limit:
            break
    if json_output:
        print_json({"count": count, "doubts": [as_json(task) for task in shown]})
        return
    columns: Columns[DoubtView] = {
        "key": lambda task: task.key,
        "handler": lambda task: label(task.handler, task.kind, task.description),
        "arguments": lambda task: arguments_cell(task.description),
        "since": lambda task: local_time(task.since_ms) if task.since_ms else "",
        "attempt": lambda task: task.attempt,
        "node": lambda task: task.node,
        "session": lambda task: f"{task.session} ({'open' if task.session_open else 'closed'})",
        "reason": lambda task: task.why,
    }
    title = f"{len(shown)} of {count} tasks in doubt" if count else "no tasks in doubt"
    print_table(table_of(shown, columns, "arguments", "reason", title=title))


@doubt.command("show")
@with_client
def show_doubts(client: Client, keys: KeysArgument, json_output: JsonOption = False) -> None:
    """Show the arguments, attempts, node and check result of tasks in doubt.

    In Python, use `Client.doubts`.
    """
    found = [task for page in client.doubts(keys, with_tasks=True) for task in page.doubts]
    if json_output:
        print_json([as_json(task) for task in found])
    else:
        for task in found:
            _print_task(task)
    if missing := [str(key) for key in keys if key not in {task.key for task in found}]:
        raise error_exit(f"not in doubt: {', '.join(missing[:ERRORS_SHOWN])}", EXIT_FAILED)


@doubt.command("resolve")
@with_client
def resolve_doubts(
    client: Client,
    keys: OptionalKeysArgument = None,
    executed: Annotated[
        bool, typer.Option("--executed", help="The effect happened: mark the tasks as done and never run them again.")
    ] = False,
    retry: Annotated[
        bool,
        typer.Option("--retry", help="The effect did not happen: run the tasks again without repeating the check."),
    ] = False,
    why: Annotated[
        str,
        typer.Option(
            "--why", metavar="TEXT", help="Instead of giving keys, select all tasks whose reason contains this text."
        ),
    ] = "",
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Resolve tasks in doubt by stating whether their effect happened.

    Look in the external system first. Quorate does not verify your decision.

    In Python, use `Client.resolve_doubts`.
    """
    if executed == retry:
        raise Refused("give either --executed or --retry")
    if bool(keys) == bool(why):
        raise Refused("give either task keys or --why with part of their reason")
    decision = "executed" if executed else "retry"
    # The given keys without duplicates, or else the tasks whose reason matches --why.
    chosen = list(dict.fromkeys(keys or ())) or [
        task.key for page in client.doubts() for task in page.doubts if why.casefold() in task.why.casefold()
    ]
    views = client.resolve_doubts(chosen, decision, who=who) if chosen else []
    failed = [view for view in views if view.error]
    if json_output:
        decided = [view.key for view in views if not view.error]
        print_json({"decision": decision, "keys": decided, "failed": [asdict(view) for view in failed]})
    else:
        action = "marked as executed" if executed else "released to run again"
        echo(f"{counted(len(views) - len(failed), 'task')} {action}")
        for view in failed[:ERRORS_SHOWN]:
            echo(view.error)
    if failed:
        raise error_exit(f"{counted(len(failed), 'task')} left unchanged; first error: {failed[0].error}", EXIT_FAILED)


@doubt.command("overtaken")
@with_client
def list_overtaken(
    client: Client,
    limit: Annotated[int, typer.Option(min=1, max=1000, help="Maximum number of entries, newest first.")] = 50,
    json_output: JsonOption = False,
) -> None:
    """List possible duplicate effects: runs that finished after another session had taken over the task.

    In Python, use `Client.overtaken`.
    """
    page = client.overtaken()
    shown = page.overtaken[:limit]
    if json_output:
        print_json({"count": page.total, "overtaken": [asdict(task) for task in shown]})
        return
    columns: Columns[OvertakenView] = {
        "key": lambda task: task.key,
        "late run": lambda task: _run(task.attempt, task.session, task.node),
        "taken over by": lambda task: (
            _run(task.by_attempt, task.by_session, task.by_node) if task.by_attempt else "another session"
        ),
        "at": lambda task: local_time(task.at_ms) if task.at_ms else "",
        "outcome": lambda task: task.outcome or "unfinished",
    }
    count = f"{len(shown)} of {page.total}" if page.total else "no"
    print_table(table_of(shown, columns, "taken over by", title=f"{count} possible duplicate effects"))


def _run(attempt: int, session: int, node: str) -> str:
    """Describe a run. Its node is known only while its session is open or still holds tasks."""
    run = f"attempt {attempt}" if attempt else "first run"
    owner = f"session {session}" if session else "an unknown session"
    return f"{run} of {owner}" + (f" ({node})" if node else "")


def _print_task(task: DoubtView) -> None:
    echo(f"{task.key} {task.handler} {task.kind}".rstrip())
    is_open = "which is open" if task.session_open else "which is closed"
    echo(f"  attempt {task.attempt} by session {task.session} of {task.node or 'an unknown node'}, {is_open}")
    since = f" (in doubt since {local_time(task.since_ms)})" if task.since_ms else ""
    echo(f"  check result: {task.why}{since}")
    if task.submitted_ms:
        echo(f"  submitted {local_time(task.submitted_ms)}")
    if task.arguments is not None:
        echo(f"  arguments {decoded_arguments(task.arguments)}")
    print_attempts(task.attempts)
