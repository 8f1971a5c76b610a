"""`quorate unique free`: releases the unique value of a finished task, so that it can be submitted again."""

from __future__ import annotations

from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, WhoOption
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client

unique = typer.Typer(
    no_args_is_help=True, help="Release the idempotency keys (`unique` values) used for deduplication."
)


@unique.callback()
def _group() -> None:
    """Keep `free` a subcommand. Without a callback, Typer collapses a group that has only one command."""


@unique.command()
@with_client
def free(
    client: Client,
    value: Annotated[
        str, typer.Argument(help="The `unique` value that the task was submitted with.", show_default=False)
    ],
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Release a unique value, so that the next submit with it creates a new task.

    Refused while the task that holds the value is unfinished.
    """
    key = client.free_unique(value, who=who)
    if json_output:
        print_json({"value": value, "key": key})
    else:
        echo(f"{value!r} is released: it belonged to task {key}" if key else f"{value!r} was not in use")
