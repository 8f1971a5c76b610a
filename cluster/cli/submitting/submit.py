"""`quorate submit`: submits one task from the command line, or a file of tasks.

Each record of the file is {"handler": "name", "args": [...] or {...}}, optionally with options of `Client.submit` such
as "priority", "unique" or "delay_s". The handler may be omitted if NAME is given. The whole file is validated before
anything is sent. `task_file.py` lists the fields and explains how an interrupted submit is resumed.

A task's key is unrelated to the idempotency key, which is given as `--unique`. If that value already belongs to a task,
the submit is a duplicate, and the cluster's answer has `was_bound` set.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from quorate.cluster.cli.known_handlers import HandlerArgument
from quorate.cluster.cli.outcome import (
    EXIT_REFUSED,
    ApiOption,
    DirOption,
    JsonOption,
    client_for,
    duration_option,
    error_exit,
    reporting_errors,
)
from quorate.cluster.cli.submitting.json_input import parse_arguments
from quorate.cluster.cli.submitting.task_file import TaskFile, Totals
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.client.submitting.submit_errors import error_of
from quorate.cluster.values.definition import help_of
from quorate.cluster.values.dependencies import RunIf, encode_after
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.task import UNIQUE_FOR_S, UNIQUE_SCOPE_HELP, NewTask
from quorate.cluster.values.task_ids import parse_key
from quorate.cluster.values.timing import WhenDue, read_moment
from quorate.executor import Guarantee


def submit(
    name: HandlerArgument = None,
    args: Annotated[
        str, typer.Option("--args", help="Arguments for the handler: a JSON list (positional) or object (keyword).")
    ] = "[]",
    kind: Annotated[str, typer.Option(help=help_of(NewTask, "kind"))] = "",
    unique: Annotated[str, typer.Option(metavar="VALUE", help=help_of(NewTask, "unique"))] = "",
    unique_scope: Annotated[str, typer.Option(metavar="VALUE", help=UNIQUE_SCOPE_HELP)] = "",
    unique_for_s: Annotated[float, duration_option("--unique-for", help_of(NewTask, "unique_for_s"))] = UNIQUE_FOR_S,
    guarantee: Annotated[
        Guarantee | None, typer.Option(help=help_of(NewTask, "guarantee"), show_default="the handler's")
    ] = None,
    delay_s: Annotated[float, duration_option("--delay", help_of(NewTask, "delay_s"))] = 0.0,
    at: Annotated[str, typer.Option(metavar="TIME", help=help_of(NewTask, "at_ms"))] = "",
    when_due: Annotated[WhenDue, typer.Option(help=help_of(NewTask, "when_due"))] = WhenDue.RUN,
    expires_s: Annotated[float, duration_option("--expires", help_of(NewTask, "expires_s"))] = 0.0,
    priority: Annotated[str, typer.Option(help=help_of(NewTask, "priority"))] = "normal",
    tenant: Annotated[str, typer.Option(metavar="NAME", help=help_of(NewTask, "tenant"))] = "",
    order_key: Annotated[str, typer.Option(metavar="VALUE", help=help_of(NewTask, "order_key"))] = "",
    debounce_key: Annotated[str, typer.Option(metavar="VALUE", help=help_of(NewTask, "debounce_key"))] = "",
    max_delay_s: Annotated[float, duration_option("--max-delay", help_of(NewTask, "max_delay_s"))] = 0.0,
    cost: Annotated[int, typer.Option(help=help_of(NewTask, "cost"))] = 1,
    after: Annotated[
        list[str] | None, typer.Option(metavar="KEY,...", help=help_of(NewTask, "after"), show_default=False)
    ] = None,
    run_if: Annotated[RunIf, typer.Option(help=help_of(NewTask, "run_if"))] = RunIf.SUCCEEDED,
    key: Annotated[
        int,
        typer.Option(
            min=0, help="Key of an earlier submit that got no answer. Reusing the key cannot create a second task."
        ),
    ] = 0,
    file: Annotated[
        Path | None,
        typer.Option(
            help="File of tasks, as JSON Lines (one object per line) or a JSON array. Run the same command again to "
            "resume after an interruption. - reads standard input, which cannot be resumed."
        ),
    ] = None,
    api: ApiOption = None,
    directory: DirOption = None,
    json_output: JsonOption = False,
) -> None:
    """Submit a task and print its key, or submit a file of tasks.

    Returns when Kafka has stored the tasks. If the --unique value is taken, prints the existing task's key and
    reports the duplicate on stderr.
    """
    with reporting_errors():
        if file is not None:
            _refuse_with_file(
                {
                    "--args": args != "[]",
                    "--kind": kind,
                    "--priority": priority != "normal",
                    "--unique": unique,
                    "--unique-scope": unique_scope,
                    "--unique-for": unique_for_s != UNIQUE_FOR_S,
                    "--guarantee": guarantee,
                    "--when-due": when_due is not WhenDue.RUN,
                    "--delay": delay_s,
                    "--at": at,
                    "--expires": expires_s,
                    "--tenant": tenant,
                    "--order-key": order_key,
                    "--debounce-key": debounce_key,
                    "--max-delay": max_delay_s,
                    "--cost": cost != 1,
                    "--after": after,
                    "--run-if": run_if is not RunIf.SUCCEEDED,
                    "--key": key,
                }
            )
            tasks = TaskFile(file, default_handler=name)
            with client_for(api, directory) as client:
                totals = _submit_file(client, tasks)
            _report(totals, tasks, json_output=json_output)
            return
        if name is None:
            raise SettingsError("nothing to submit: give the handler's NAME, or --file tasks.jsonl")
        task = new_task(
            name,
            parse_arguments(args),
            kind=kind,
            priority=priority,
            unique=unique,
            unique_scope=unique_scope,
            unique_for_s=unique_for_s,
            guarantee=guarantee or "",
            delay_s=delay_s,
            at=read_moment(at) if at else None,
            when_due=when_due,
            expires_s=expires_s,
            tenant=tenant,
            order_key=order_key,
            debounce_key=debounce_key,
            max_delay_s=max_delay_s,
            cost=cost,
            run_if=run_if.value,
        )
        if after is not None:
            task = replace(task, after=_encode_keys(after))
        with client_for(api, directory, keys_block=1) as client:
            (answer,) = client.submit_tasks([replace(task, key=key)])
        if answer.error is not None:
            raise error_of(answer, retry_hint="--key ")
    if json_output:
        print_json({"key": answer.key, "handler": name, "was_bound": answer.was_bound})
    else:
        echo(answer.key)
        if answer.was_bound and not debounce_key:
            echo(
                f"duplicate: task {answer.key} already has the unique value {task.unique!r}; no new task was created",
                err=True,
            )


def _encode_keys(values: Sequence[str]) -> bytes:
    """Encode the keys of --after. An empty value is refused, because it usually comes from a submit that has failed."""
    words = [word for value in values for word in value.replace(",", " ").split() or [value]]
    return encode_after([parse_key(word) or word for word in words])


def _refuse_with_file(options: Mapping[str, object]) -> None:
    """Raise `SettingsError` if a single task's option was given with --file. A truthy value means it was given."""
    for option, is_set in options.items():
        if is_set:
            raise SettingsError(f"{option} and --file were both given: set the option on each task in the file")


def _submit_file(client: Client, tasks: TaskFile) -> Totals:
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with tasks, Progress(*columns, console=Console(stderr=True)) as progress:
        bar = progress.add_task("submitting", total=tasks.count, completed=tasks.acknowledged_count)
        for done in tasks.submit_rest(client):
            progress.update(bar, advance=done)
    return tasks.totals


def _report(totals: Totals, tasks: TaskFile, *, json_output: bool) -> None:
    """Print the totals of a file, and exit with an error if some of its tasks were refused."""
    if json_output:
        print_json(
            {
                "tasks": tasks.count,
                "submitted": totals.submitted,
                "resumed": totals.submitted_earlier,
                "bound": [{"line": line, "key": key} for line, key in totals.duplicate_lines],
                "refused": [{"line": line, "error": error} for line, error in totals.refused_lines],
                "state": tasks.journal_path and str(tasks.journal_path),
            }
        )
    else:
        keys = f"; the keys are in {tasks.journal_path}" if tasks.journal_path else ""
        echo(f"{totals.submitted} submitted, {totals.submitted_earlier} submitted earlier{keys}")
        if totals.duplicate_count:
            number, key = totals.duplicate_lines[0]
            echo(
                f"{counted(totals.duplicate_count, 'duplicate')} skipped because the unique value was taken; "
                f"the first is {tasks.unit} {number} (task {key})"
            )
    if not tasks.count:
        echo("warning: the file contains no tasks", err=True)
    if totals.refused_lines:
        number, error = totals.refused_lines[0]
        raise error_exit(
            f"{counted(totals.refused_count, 'task')} refused, the first at {tasks.unit} {number}: {error}; "
            f"{_advice_after_refusals(totals, tasks)}",
            EXIT_REFUSED,
        )


def _advice_after_refusals(totals: Totals, tasks: TaskFile) -> str:
    if totals.refused_count == tasks.count:
        delete = f" and delete {tasks.journal_path}" if tasks.journal_path else ""
        return f"nothing was submitted, so correct the file{delete}, then submit it again"
    unused = " (their reserved keys stay unused)" if tasks.journal_path else ""
    return f"all others were accepted, so put only the refused tasks in a new file{unused}"
