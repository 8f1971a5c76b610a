"""`quorate dead`: lists, shows, retries and discards tasks in the dead-letter queue.

An operator *settles* a dead task by retrying or discarding it. Each API call processes one page of the dead-letter
topic, and stores its changes before it reports them. An interrupted command can therefore be run again without losing
or repeating anything.

The command line identifies a task by its key. A record that is not a valid task has the key 0, so it is identified by
its PARTITION:OFFSET instead, which the API calls its `place`. Every command accepts both forms in its `names` argument.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from functools import partial
from inspect import signature
from typing import Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeRemainingColumn

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.derived_options import expanding
from quorate.cluster.cli.failures.past_times import past_ms, past_option
from quorate.cluster.cli.failures.task_text import (
    TenantOption,
    arguments_cell,
    as_json,
    decoded_arguments,
    label,
    options_text,
    search_progress,
)
from quorate.cluster.cli.known_handlers import HandlerOption
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, WhoOption, YesOption, error_exit, local_time
from quorate.cluster.cli.tables import Columns, print_table, table_of
from quorate.cluster.cli.terminal import counted, echo, print_either, print_json
from quorate.cluster.client.administration.newest_dead import NewestDead
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.json_tasks import parse_arguments
from quorate.cluster.node.dead_letters.dead_search import FINAL_FAILURES
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.log.records import parse_place
from quorate.cluster.values.task_ids import key_or_alias
from quorate.cluster.values.views import AttemptView, DeadFilter, DeadView, SettledPage, SettledView

NAMES_MAX = 1000  # per command line
ERRORS_SHOWN = 5
NAMES_HELP = "Task keys, aliases or Celery IDs, or the PARTITION:OFFSET of a record that is not a valid task."


def name(text: str) -> int | str:
    """Parse one of the `names`. `with_client` then replaces an alias with its key."""
    return text if parse_place(text) else key_or_alias(text)


NAMES = typer.Argument(parser=name, metavar="KEY", help=NAMES_HELP, show_default=False)
NamesArgument = Annotated[list[str] | None, NAMES]
SinceOption = Annotated[str, past_option("--since", "Only tasks that failed since")]
ErrorOption = Annotated[str, typer.Option("--error", metavar="TEXT", help="Only tasks whose error contains this text.")]
OutcomeOption = Annotated[
    str,
    typer.Option(
        "--outcome",
        metavar="dead|abandoned",
        help="Only tasks with this outcome. An abandoned task may or may not have run, and must not run again.",
    ),
]
AllOption = Annotated[
    bool, typer.Option("--all", help="Select all dead tasks. Required when no key or filter is given.")
]

dead = typer.Typer(no_args_is_help=True, help="Inspect, retry and discard tasks in the dead-letter queue.")


def _filter(
    names: NamesArgument = None,
    handler: HandlerOption = "",
    since: SinceOption = "",
    error: ErrorOption = "",
    outcome: OutcomeOption = "",
    tenant: TenantOption = "",
) -> DeadFilter:
    """Validate the command's arguments and build the filter. Raises `Refused`."""
    if outcome not in ("", *FINAL_FAILURES):
        raise Refused(f"--outcome is {outcome[:20]!r}: give {' or '.join(FINAL_FAILURES)}")
    parsed: Sequence[int | str] = names or ()
    if len(parsed) > NAMES_MAX:
        raise Refused(f"too many keys ({len(parsed)}): give at most {NAMES_MAX}, or use a filter")
    return DeadFilter(
        keys=tuple(one for one in parsed if isinstance(one, int)),
        places=tuple(one for one in parsed if isinstance(one, str)),
        handler=handler,
        since_ms=past_ms("--since", since),
        error=error,
        outcome=outcome,
        tenant=tenant,
    )


with_selection = expanding("selection", signature(_filter, eval_str=True).parameters.values(), _filter)


@dead.command("list")
@with_client
@with_selection
def list_dead(
    client: Client,
    selection: DeadFilter,
    limit: Annotated[int, typer.Option(min=1, max=100_000, help="Maximum number of tasks, newest first.")] = 50,
    json_output: JsonOption = False,
) -> None:
    """List the dead and abandoned tasks that have not been retried or discarded, newest first.

    In Python, use `Client.dead`.
    """
    newest = NewestDead(limit)
    with search_progress() as show_progress:
        for page in client.dead(selection, newest=limit):
            newest.add(page)
            show_progress(total=page.total, completed=page.looked)
    shown, count = newest.tasks, newest.count
    if json_output:
        print_json({"count": count, "tasks": [as_json(task) for task in shown]})
        return
    columns: Columns[DeadView] = {
        "key": _name,
        "handler": lambda task: label(task.handler, task.kind, task.description) or "(invalid record)",
        "arguments": lambda task: arguments_cell(task.description),
        "outcome": lambda task: task.outcome,
        "failed at": lambda task: local_time(task.died_ms),
        "attempts": lambda task: len(task.attempts) or "",
        "error": lambda task: _first_line(task.error) + (f" ({task.settled})" if task.settled else ""),
    }
    title = f"{len(shown)} of {count} dead tasks" if count else "no dead tasks"
    print_table(table_of(shown, columns, "arguments", "error", title=title))


@dead.command("show")
@with_client
def show_dead(client: Client, names: Annotated[list[str], NAMES], json_output: JsonOption = False) -> None:
    """Show the arguments, attempts and traceback of dead tasks, including retried and discarded ones.

    In Python, use `Client.dead`.
    """
    selection = _filter(names)
    found = {_name(task): task for page in client.dead(selection, with_arguments=True) for task in page.tasks}
    if json_output:
        print_json([as_json(task) for task in found.values()])
    else:
        for task in found.values():
            _print_task(task)
    if missing := [str(one) for one in names if not any(one in (task.key, task.place) for task in found.values())]:
        raise error_exit(f"not in the dead-letter queue: {', '.join(missing)}", EXIT_FAILED)


@dead.command("retry")
@with_client
@with_selection
def retry_dead(
    client: Client,
    selection: DeadFilter,
    args: Annotated[
        str | None,
        typer.Option("--args", help="Corrected arguments for one task: a JSON list (positional) or object (keyword)."),
    ] = None,
    with_dependencies: Annotated[
        bool,
        typer.Option(
            "--with-dependencies", help="Also retry the dead tasks that these run after, directly or indirectly."
        ),
    ] = False,
    select_all: AllOption = False,
    yes: YesOption = False,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Resubmit dead tasks, each as a new task with a new key.

    If the command is interrupted, run it again. No task is retried twice.

    In Python, use `Client.settle_dead`; for --args, `Client.retry_dead`; and for --with-dependencies,
    `Client.retry_job`.
    """
    if with_dependencies:
        if args is not None or not selection.keys or selection != DeadFilter(keys=selection.keys):
            raise Refused("--with-dependencies needs task keys, and cannot be combined with a filter or --args")
        _settle(partial(client.retry_job, selection.keys, who=who), "retry", selection, json_output)
        return
    if args is not None:
        _retry_corrected(client, selection, args, who, json_output)
        return
    _confirm("Retry", selection, select_all, is_confirmed=yes or json_output)
    _settle(partial(client.settle_dead, "retry", selection, who=who), "retry", selection, json_output)


@dead.command("discard")
@with_client
@with_selection
def discard_dead(
    client: Client,
    selection: DeadFilter,
    select_all: AllOption = False,
    yes: YesOption = False,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Remove tasks from the dead-letter queue without running them.

    Their records are kept, so `quorate dead show KEY` still finds them.

    In Python, use `Client.settle_dead`.
    """
    _confirm("Discard", selection, select_all, is_confirmed=yes or json_output)
    _settle(partial(client.settle_dead, "discard", selection, who=who), "discard", selection, json_output)


def _retry_corrected(client: Client, selection: DeadFilter, args: str, who: str | None, json_output: bool) -> None:
    if not selection.keys or selection != DeadFilter(keys=selection.keys[:1]):
        raise Refused("--args corrects one task: give one key and no filter")
    [key] = selection.keys
    new_key = client.retry_dead(key, parse_arguments(args), who=who)
    described = {"verb": "retry", "done": [{"key": key, "new_key": new_key}], "failed": []}
    print_either(json_output, described, f"{key} is now {new_key}")


def _settle(call: Callable[..., object], verb: str, selection: DeadFilter, json_output: bool) -> None:
    """Make the call for a "retry" or "discard", and print the result. Exit with an error if a task is missing or fails."""
    columns = (TextColumn("{task.description}"), BarColumn(), TaskProgressColumn(), TimeRemainingColumn())
    done: list[SettledView] = []
    failed: list[SettledView] = []
    with Progress(*columns, console=Console(stderr=True)) as progress:
        bar = progress.add_task(verb, total=None)

        def add(page: SettledPage) -> None:
            for task in page.tasks:
                (failed if task.error else done).append(task)
            progress.update(bar, total=page.total, completed=page.looked, description=f"{verb}: {len(done)} done")

        call(on_page=add)
    if json_output:
        print_json({"verb": verb, "done": [asdict(task) for task in done], "failed": [asdict(task) for task in failed]})
    else:
        echo(f"{len(done)} {'resubmitted' if verb == 'retry' else 'discarded'}")
        if verb == "retry" and selection.keys:
            for task in done[-NAMES_MAX:]:
                echo(f"{task.key} is now {task.new_key}")
        for task in failed[:ERRORS_SHOWN]:
            echo(f"{task.key or task.place}: {task.error}")
    found = {str(task.key) for task in (*done, *failed)} | {task.place for task in (*done, *failed)}
    missing = [str(one) for one in (*selection.keys, *selection.places) if str(one) not in found]
    if missing:
        raise error_exit(f"not in the dead-letter queue: {', '.join(missing[:ERRORS_SHOWN])}", EXIT_FAILED)
    if failed:
        raise error_exit(f"{counted(len(failed), 'task')} left unchanged; first error: {failed[0].error}", EXIT_FAILED)


def _confirm(action: str, selection: DeadFilter, select_all: bool, *, is_confirmed: bool) -> None:
    """Ask for confirmation, unless the user named the tasks individually or passed --yes or --json."""
    if selection == DeadFilter() and not select_all:
        raise Refused("no tasks selected: give task keys, --handler, --tenant, --since, --error, --outcome or --all")
    if is_confirmed or selection.keys or selection.places:
        return
    conditions = (
        f"of {selection.handler}" if selection.handler else "",
        f"of tenant {selection.tenant}" if selection.tenant else "",
        f"since {local_time(selection.since_ms)}" if selection.since_ms else "",
        f"with {selection.error!r} in their error" if selection.error else "",
        f"that are {selection.outcome}" if selection.outcome else "",
    )
    typer.confirm(" ".join([action, "all dead tasks", *filter(None, conditions)]) + "?", abort=True)


def _name(task: DeadView) -> str:
    return str(task.key) if task.key else task.place


def _first_line(text: str) -> str:
    return next(iter(text.strip().splitlines()), "")


def _print_task(task: DeadView) -> None:
    echo(f"{_name(task)} {task.handler} {task.kind}".rstrip() + (f": {task.settled}" if task.settled else ""))
    if task.key:
        echo(
            f"  submitted {local_time(task.submitted_ms)}, {task.outcome or 'dead'} {local_time(task.died_ms)}, at {task.place}"
        )
    if options := options_text(task.description):
        echo(f"  options {options}")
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
