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
from inspect import Parameter
from pathlib import Path
from typing import Annotated, Any

import typer

from quorate.cluster.cli.derived_options import expanding
from quorate.cluster.cli.failures.task_text import ArgsOption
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
from quorate.cluster.cli.submitting.task_file import TaskFile, Totals
from quorate.cluster.cli.terminal import counted, echo, print_either, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.json_tasks import parse_arguments
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.client.submitting.submit_errors import error_of
from quorate.cluster.values.dependencies import RunIf
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.task import TASK_OPTIONS, UNIQUE_SCOPE_HELP
from quorate.cluster.values.task_ids import parse_key
from quorate.cluster.values.timing import WhenDue, read_moment
from quorate.executor import Guarantee

# The options whose flag has another type or default than their field of `NewTask`.
FLAG_TYPES: Mapping[str, tuple[Any, Any]] = {
    "guarantee": (Guarantee | None, None),
    "when_due": (WhenDue, WhenDue.RUN),
    "at": (str, ""),
    "after": (list[str] | None, None),
    "tags": (list[str] | None, None),
    "run_if": (RunIf, RunIf.SUCCEEDED),
}
METAVARS = {"at": "TIME", "tenant": "NAME", "after": "KEY,...", "tags": "TAG"} | dict.fromkeys(
    ("unique", "unique_scope", "order_key", "debounce_key", "alias"), "VALUE"
)


def _flag(name: str) -> str:
    return "--tag" if name == "tags" else "--" + name.removesuffix("_s").replace("_", "-")


def _parameter(name: str, default: object, help: str) -> Parameter:
    hint, default = FLAG_TYPES.get(name, (type(default), default))
    option = typer.Option(_flag(name), help=help, metavar=METAVARS.get(name))
    annotation = Annotated[hint, duration_option(_flag(name), help) if name.endswith("_s") else option]  # type: ignore[valid-type]
    return Parameter(name, Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


FLAGS = [_parameter(one.name.removesuffix("_ms"), one.default, one.metadata["help"]) for one in TASK_OPTIONS]
FLAGS.append(_parameter("unique_scope", "", UNIQUE_SCOPE_HELP))


@expanding(
    "options", FLAGS, lambda **given: {one.name: given[one.name] for one in FLAGS if given[one.name] != one.default}
)
def submit(
    *,
    name: HandlerArgument = None,
    args: ArgsOption = "[]",
    options: dict[str, Any],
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
            if given := [*(["args"] if args != "[]" else []), *options, *(["key"] if key else [])]:
                raise SettingsError(
                    f"{_flag(given[0])} and --file were both given: set the option on each task in the file"
                )
            tasks = TaskFile(file, default_handler=name)
            with client_for(api, directory) as client:
                totals = _submit_file(client, tasks)
            _report(totals, tasks, json_output=json_output)
            return
        if name is None:
            raise SettingsError("nothing to submit: give the handler's NAME, or --file tasks.jsonl")
        options |= {"at": read_moment(options["at"])} if "at" in options else {}
        options |= {"after": _keys(options["after"])} if "after" in options else {}
        task = new_task(name, parse_arguments(args), **options)
        with client_for(api, directory, keys_block=1) as client:
            (answer,) = client.submit_tasks([replace(task, key=key)])
        if answer.error is not None:
            raise error_of(answer, retry_hint="--key ")
    print_either(json_output, {"key": answer.key, "handler": name, "was_bound": answer.was_bound}, answer.key)
    if answer.was_bound and not (task.debounce_key or json_output):
        echo(
            f"duplicate: task {answer.key} already has the unique value {task.unique!r}; no new task was created",
            err=True,
        )


def _keys(values: Sequence[str]) -> list[int | str]:
    """Parse the keys of --after. An empty value is refused, because it usually comes from a submit that has failed."""
    words = [word for value in values for word in value.replace(",", " ").split() or [value]]
    return [parse_key(word) or word for word in words]


def _submit_file(client: Client, tasks: TaskFile) -> Totals:
    from rich.console import Console  # a single task does not need Rich
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with tasks:
        batches = tasks.submit_rest(client)
        with Progress(*columns, console=Console(stderr=True)) as progress:
            bar = progress.add_task("submitting", total=tasks.count, completed=tasks.acknowledged_count)
            for done in batches:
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
