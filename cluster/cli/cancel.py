"""`quorate cancel KEY ..`: tasks that are not to run any more, by key or all of a file that was submitted."""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.outcome import EXIT_FAILED, EXIT_UNAVAILABLE, JsonOption, SomeKeysArgument, TimeoutOption
from quorate.cluster.cli.task_file import submitted_keys
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.task import Cancellation, CancelState

TOLD_MAX = 20  # more are counted


@asks
def cancel(
    client: Client,
    keys: SomeKeysArgument = None,
    kill: Annotated[bool, typer.Option("--kill", help="End by force what does not heed within a second.")] = False,
    file: Annotated[Path | None, typer.Option(help="All tasks that `quorate submit --file` brought.")] = None,
    timeout_s: TimeoutOption = 30.0,
    json_output: JsonOption = False,
) -> None:
    """Cancel tasks: none begins any more, what runs is interrupted. Exit 1 when one is not cancelled, 3 when nobody can say it yet."""
    if (file is None) == (not keys):
        raise SettingsError("cancel what? Give KEY.. or --file tasks.jsonl")
    wanted = submitted_keys(file) if file is not None else keys or []
    answers = client.cancel(wanted, kill=kill, timeout_s=timeout_s)
    if json_output:
        print_json([{**asdict(one), "state": one.state.value} for one in answers])
    else:
        _say(answers)
    if any(one.state is CancelState.UNSURE for one in answers):
        raise typer.Exit(EXIT_UNAVAILABLE)
    if not all(answers):
        raise typer.Exit(EXIT_FAILED)


def _say(answers: list[Cancellation]) -> None:
    told = answers if len(answers) <= TOLD_MAX else [one for one in answers if not one][:TOLD_MAX]
    for one in told:
        echo(sentence(one))
    if len(answers) > TOLD_MAX:
        counts = Counter(one.state for one in answers)
        echo(", ".join(f"{counts[state]} {state.value}" for state in CancelState if counts[state]))


def sentence(one: Cancellation) -> str:
    """For people."""
    match one.state:
        case CancelState.CANCELLED if one.node:
            more = f": it had begun on {one.node} and was interrupted, part of its effect may be there"
        case CancelState.CANCELLED if one.attempt:
            more = f": it had been tried, {one.attempt} times at most"
        case CancelState.RUNNING:
            more = (
                f" on {one.node}: told to stop; `quorate wait {one.key}` tells when it is over, --kill ends it by force"
            )
        case _:
            more = f": {one.why}" if one.why else ""
    return f"{one.key} {one.state.value}{more}"
