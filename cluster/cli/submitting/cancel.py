"""`quorate cancel`: cancels tasks by key, or all tasks that were submitted from a file.

The cluster answers with one `Cancellation` per key, which is truthy if the task is cancelled.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict
from itertools import filterfalse
from pathlib import Path
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_UNAVAILABLE, JsonOption, OptionalKeysArgument, TimeoutOption
from quorate.cluster.cli.submitting.task_file import submitted_keys
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.task import Cancellation, CancelState

LISTED_MAX = 20  # further tasks are only counted


@with_client
def cancel(
    client: Client,
    keys: OptionalKeysArgument = None,
    kill: Annotated[
        bool, typer.Option("--kill", help="Kill the worker if a running task has not stopped after one second.")
    ] = False,
    dependents: Annotated[
        bool, typer.Option("--dependents", help="Also cancel the tasks that wait for these, directly or indirectly.")
    ] = False,
    file: Annotated[
        Path | None,
        typer.Option(help="Cancel all tasks that were submitted from this file with `quorate submit --file`."),
    ] = None,
    timeout_s: TimeoutOption = 30.0,
    json_output: JsonOption = False,
) -> None:
    """Cancel tasks, interrupting those that are running.

    Exits with status 1 if a task was not cancelled, or 3 if the outcome is not known yet.
    """
    if (file is None) == (not keys):
        raise SettingsError("nothing to cancel: give either task keys or --file tasks.jsonl")
    wanted = submitted_keys(file, client) if file is not None else keys or []
    answers = client.cancel(wanted, kill=kill, dependents=dependents, timeout_s=timeout_s)
    if json_output:
        print_json([{**asdict(cancellation), "state": cancellation.state.value} for cancellation in answers])
    else:
        _print_cancellations(answers)
    if any(cancellation.state is CancelState.UNSURE for cancellation in answers):
        raise typer.Exit(EXIT_UNAVAILABLE)
    if not all(answers):
        raise typer.Exit(EXIT_FAILED)


def _print_cancellations(answers: list[Cancellation]) -> None:
    """Print each answer. If there are many, print only some that were not cancelled, and the count of each state."""
    listed = answers if len(answers) <= LISTED_MAX else list(filterfalse(None, answers))[:LISTED_MAX]
    for cancellation in listed:
        echo(describe_cancellation(cancellation))
    if len(answers) > LISTED_MAX:
        counts = Counter(cancellation.state for cancellation in answers)
        echo(", ".join(f"{counts[state]} {state.value}" for state in CancelState if counts[state]))


def describe_cancellation(cancellation: Cancellation) -> str:
    """Describe the result of a cancellation in one line."""
    match cancellation.state:
        case CancelState.CANCELLED if cancellation.node:
            detail = f": it was interrupted on {cancellation.node} and may have had part of its effect"
        case CancelState.CANCELLED if cancellation.attempt:
            detail = f": it had been attempted up to {counted(cancellation.attempt, 'time')}"
        case CancelState.RUNNING if cancellation.why:
            detail = f": {cancellation.why}; wait for it with `quorate wait {cancellation.key}`"
        case CancelState.RUNNING:
            detail = f" on {cancellation.node}: asked to stop; wait for it with `quorate wait {cancellation.key}`, or force it with --kill"
        case _:
            detail = f": {cancellation.why}" if cancellation.why else ""
    return f"{cancellation.key} {cancellation.state.value}{detail}"
