"""`quorate unique free VALUE`: a value of `unique=` whose task has ended can be submitted again."""

from __future__ import annotations

from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.outcome import JsonOption, WhoOption
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client

unique = typer.Typer(no_args_is_help=True, help="Free values of `unique=`.")


@unique.callback()
def _group() -> None:
    """Without it typer takes a single command for the whole group."""


@unique.command()
@asks
def free(
    client: Client,
    value: Annotated[str, typer.Argument(help="As it was given to the submit.", show_default=False)],
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Let the next submit with VALUE be a new task. Refused while the task that has the value has not ended."""
    key = client.free_unique(value, who=who)
    if json_output:
        print_json({"value": value, "key": key})
    else:
        echo(f"{value!r} is free: it was of task {key}" if key else f"no task had {value!r}: it was free")
