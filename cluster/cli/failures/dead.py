"""`quorate dead`: lists, shows, retries and discards tasks in the dead-letter queue.

An operator *settles* a dead task by retrying or discarding it. Each API call processes one page of the dead-letter
topic, and stores its changes before it reports them. An interrupted command can therefore be run again without losing
or repeating anything.

The command line identifies a task by its key. A record that is not a valid task has the key 0, so it is identified by
its PARTITION:OFFSET instead, which the API calls its `place`. Every command accepts both forms in its `names` argument.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import asdict
from heapq import heappush, heappushpop
from typing import Annotated, Any

import typer
from rich.console import Console
from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.past_times import past_ms
from quorate.cluster.cli.known_handlers import HandlerOption
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, WhoOption, YesOption, error_exit, local_time
from quorate.cluster.cli.terminal import counted, echo, print_json, print_table
from quorate.cluster.client.client import Client
from quorate.cluster.node.dead_letters.dead_search import FINAL_FAILURES
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task_ids import parse_key
from quorate.cluster.values.views import AttemptView, DeadFilter, DeadView, SettledView
from quorate.executor import PayloadError, decode_arguments

NAMES_MAX = 1000  # per command line
ERRORS_SHOWN = 5
NAMES_HELP = "Task keys, or the PARTITION:OFFSET of a record that is not a valid task."

NamesArgument = Annotated[list[str] | None, typer.Argument(metavar="KEY", help=NAMES_HELP, show_default=False)]
SinceOption = Annotated[
    str,
    typer.Option(
        "--since",
        metavar="AGO|TIME",
        help="Only tasks that failed since this time: 90s, 15m, 2h or 3d ago, or 2026-01-31T12:00 (local time).",
    ),
]
ErrorOption = Annotated[str, typer.Option("--error", metavar="TEXT", help="Only tasks whose error contains this text.")]
OutcomeOption = Annotated[
    str,
    typer.Option(
        "--outcome",
        metavar="dead|abandoned",
        help="Only tasks with this outcome. An abandoned task is an at-most-once task that may or may not have run.",
    ),
]
AllOption = Annotated[
    bool, typer.Option("--all", help="Select all dead tasks. Required when no key or filter is given.")
]

dead = typer.Typer(no_args_is_help=True, help="Inspect, retry and discard tasks in the dead-letter queue.")


@dead.command("list")
@with_client
def list_dead(
    client: Client,
    names: NamesArgument = None,
    handler: HandlerOption = "",
    since: SinceOption = "",
    error: ErrorOption = "",
    outcome: OutcomeOption = "",
    limit: Annotated[int, typer.Option(min=1, max=100_000, help="Maximum number of tasks, newest first.")] = 50,
    json_output: JsonOption = False,
) -> None:
    """List the dead and abandoned tasks that have not been retried or discarded, newest first."""
    shown, count = _newest(client, _filter(names, handler, since, error, outcome), limit)
    if json_output:
        print_json({"count": count, "tasks": [_as_json(task) for task in shown]})
        return
    table = Table(title=f"{len(shown)} of {count} dead tasks" if count else "no dead tasks")
    for column in ("key", "handler", "outcome", "failed at", "attempts", "error"):
        table.add_column(column, no_wrap=column != "error")
    for task in shown:
        table.add_row(
            _name(task),
            f"{task.handler} {task.kind}".strip() or "(invalid record)",
            task.outcome,
            local_time(task.died_ms),
            str(len(task.attempts) or ""),
            _first_line(task.error) + (f" ({task.settled})" if task.settled else ""),
        )
    print_table(table)


@dead.command("show")
@with_client
def show_dead(
    client: Client,
    names: Annotated[list[str], typer.Argument(metavar="KEY", help=NAMES_HELP, show_default=False)],
    json_output: JsonOption = False,
) -> None:
    """Show the arguments, attempts and traceback of dead tasks, including retried and discarded ones."""
    selection = _filter(names, "", "", "", "")
    found = {_name(task): task for page in client.dead(selection, with_arguments=True) for task in page.tasks}
    if json_output:
        print_json([_as_json(task) for task in found.values()])
    else:
        for task in found.values():
            _print_task(task)
    if missing := [name for name in names if not any(name in (str(task.key), task.place) for task in found.values())]:
        raise error_exit(f"not in the dead-letter queue: {', '.join(missing)}", EXIT_FAILED)


@dead.command("retry")
@with_client
def retry_dead(
    client: Client,
    names: NamesArgument = None,
    handler: HandlerOption = "",
    since: SinceOption = "",
    error: ErrorOption = "",
    outcome: OutcomeOption = "",
    select_all: AllOption = False,
    yes: YesOption = False,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Resubmit dead tasks, each as a new task with a new key.

    If the command is interrupted, run it again. No task is retried twice.
    """
    selection = _required_filter(names, handler, since, error, outcome, select_all)
    _confirm("Retry", selection, is_confirmed=yes or json_output)
    _retry_or_discard(client, "retry", selection, who, json_output)


@dead.command("discard")
@with_client
def discard_dead(
    client: Client,
    names: NamesArgument = None,
    handler: HandlerOption = "",
    since: SinceOption = "",
    error: ErrorOption = "",
    outcome: OutcomeOption = "",
    select_all: AllOption = False,
    yes: YesOption = False,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Remove tasks from the dead-letter queue without running them.

    Their records are kept, so `quorate dead show KEY` still finds them.
    """
    selection = _required_filter(names, handler, since, error, outcome, select_all)
    _confirm("Discard", selection, is_confirmed=yes or json_output)
    _retry_or_discard(client, "discard", selection, who, json_output)


def _retry_or_discard(client: Client, verb: str, selection: DeadFilter, who: str | None, json_output: bool) -> None:
    """Apply `verb`, "retry" or "discard", and print the result. Exit with an error if a task is missing or fails."""
    columns = (TextColumn("{task.description}"), BarColumn(), TaskProgressColumn(), TimeRemainingColumn())
    done: list[SettledView] = []
    failed: list[SettledView] = []
    with Progress(*columns, console=Console(stderr=True)) as progress:
        bar = progress.add_task(verb, total=None)
        for page in client.settle_dead(verb, selection, who=who):
            for task in page.tasks:
                (failed if task.error else done).append(task)
            progress.update(bar, total=page.total, completed=page.looked, description=f"{verb}: {len(done)} done")
    if json_output:
        print_json({"verb": verb, "done": [asdict(task) for task in done], "failed": [asdict(task) for task in failed]})
    else:
        echo(f"{len(done)} {'resubmitted' if verb == 'retry' else 'discarded'}")
        if verb == "retry" and selection.keys:
            for task in done:
                echo(f"{task.key} is now {task.new_key}")
        for task in failed[:ERRORS_SHOWN]:
            echo(f"{task.key or task.place}: {task.error}")
    found = {str(task.key) for task in (*done, *failed)} | {task.place for task in (*done, *failed)}
    missing = [str(name) for name in (*selection.keys, *selection.places) if str(name) not in found]
    if missing:
        raise error_exit(f"not in the dead-letter queue: {', '.join(missing[:ERRORS_SHOWN])}", EXIT_FAILED)
    if failed:
        raise error_exit(f"{counted(len(failed), 'task')} left unchanged; first error: {failed[0].error}", EXIT_FAILED)


def _newest(client: Client, selection: DeadFilter, limit: int) -> tuple[list[DeadView], int]:
    """Return the newest `limit` dead tasks and the total count."""
    # A min-heap of the newest tasks. The middle number breaks ties, so that tasks are never compared.
    heap: list[tuple[int, int, DeadView]] = []
    seen: set[int | str] = set()
    omitted = 0
    with Progress(TextColumn("searching"), BarColumn(), console=Console(stderr=True), transient=True) as progress:
        bar = progress.add_task("searching", total=None)
        for page in client.dead(selection, newest=limit):
            omitted += page.omitted
            for task in page.tasks:
                if (task.key or task.place) in seen:
                    continue
                seen.add(task.key or task.place)
                entry = (task.died_ms, len(seen), task)
                if len(heap) < limit:
                    heappush(heap, entry)
                else:
                    heappushpop(heap, entry)
            progress.update(bar, total=page.total, completed=page.looked)
    return [task for _, _, task in sorted(heap, reverse=True)], len(seen) + omitted


def _required_filter(
    names: list[str] | None, handler: str, since: str, error: str, outcome: str, select_all: bool
) -> DeadFilter:
    """Like `_filter`, but refuse an empty selection unless --all was given."""
    if not (names or handler or since or error or outcome or select_all):
        raise Refused("no tasks selected: give task keys, --handler, --since, --error, --outcome or --all")
    return _filter(names, handler, since, error, outcome)


def _filter(names: list[str] | None, handler: str, since: str, error: str, outcome: str) -> DeadFilter:
    """Validate the command's arguments and build the filter. Raises `Refused`."""
    if outcome not in ("", *FINAL_FAILURES):
        raise Refused(f"--outcome is {outcome[:20]!r}: give {' or '.join(FINAL_FAILURES)}")
    keys: list[int] = []
    places: list[str] = []
    for name in names or ():
        if (key := parse_key(name)) is not None:
            keys.append(key)
        elif re.fullmatch(r"\d{1,9}:\d{1,18}", name):
            places.append(name)
        else:
            raise Refused(
                f"{name[:40]!r} is neither a task key nor the PARTITION:OFFSET of a record in the dead-letter topic"
            )
    if len(names or ()) > NAMES_MAX:
        raise Refused(f"too many keys ({len(names or ())}): give at most {NAMES_MAX}, or use a filter")
    return DeadFilter(
        keys=tuple(keys),
        places=tuple(places),
        handler=handler,
        since_ms=past_ms("--since", since),
        error=error,
        outcome=outcome,
    )


def _confirm(action: str, selection: DeadFilter, *, is_confirmed: bool) -> None:
    """Ask for confirmation, unless the user named the tasks individually or passed --yes or --json."""
    if is_confirmed or selection.keys or selection.places:
        return
    conditions = (
        f"of {selection.handler}" if selection.handler else "",
        f"since {local_time(selection.since_ms)}" if selection.since_ms else "",
        f"with {selection.error!r} in their error" if selection.error else "",
        f"that are {selection.outcome}" if selection.outcome else "",
    )
    typer.confirm(" ".join([action, "all dead tasks", *filter(None, conditions)]) + "?", abort=True)


def _name(task: DeadView) -> str:
    return str(task.key) if task.key else task.place


def _first_line(text: str) -> str:
    return next(iter(text.strip().splitlines()), "")


def _as_json(task: DeadView) -> dict[str, Any]:
    return asdict(task) | {"arguments": decoded_arguments(task.arguments)}


def _print_task(task: DeadView) -> None:
    echo(f"{_name(task)} {task.handler} {task.kind}".rstrip() + (f": {task.settled}" if task.settled else ""))
    if task.key:
        echo(
            f"  submitted {local_time(task.submitted_ms)}, {task.outcome or 'dead'} {local_time(task.died_ms)}, at {task.place}"
        )
    if task.retry_of:
        echo(f"  a retry of {task.retry_of}")
    if task.arguments is not None:
        echo(f"  arguments {decoded_arguments(task.arguments)}")
    print_attempts(task.attempts)
    for line in task.error.strip().splitlines():
        echo(f"  {line}")


def print_attempts(attempts: Iterable[AttemptView]) -> None:
    for run in attempts:
        echo(f"  attempt {run.attempt}, {local_time(run.at_ms)}, on {run.node}: {_first_line(run.error)}")


def decoded_arguments(encoded: bytes | None) -> Any:
    """Decode stored arguments for display. Return an explanatory string if they are unreadable."""
    if encoded is None:
        return None
    try:
        args, kwargs = decode_arguments(encoded)
    except PayloadError as unreadable:
        return f"unreadable: {unreadable}"
    return {"args": list(args), "kwargs": kwargs}
