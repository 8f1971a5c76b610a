"""`quorate unique`: finds the task that has an idempotency key, or releases that key for another submit."""

from __future__ import annotations

from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, WhoOption, error_exit
from quorate.cluster.cli.submitting.status import status_json, status_line
from quorate.cluster.cli.terminal import print_either
from quorate.cluster.client.client import Client

unique = typer.Typer(
    no_args_is_help=True, help="Look up and release the idempotency keys (`unique` values) used for deduplication."
)


ValueArgument = Annotated[
    str, typer.Argument(help="The `unique` value that the task was submitted with.", show_default=False)
]


@unique.command()
@with_client
def show(client: Client, value: ValueArgument, json_output: JsonOption = False) -> None:
    """Show the key and status of the task that has a unique value.

    Exits with status 1 if the value was never submitted, or its deduplication window has ended.

    In Python, use `Client.find_unique`.
    """
    if not (key := client.find_unique(value)):
        raise error_exit(f"no task has the unique value {value!r}", EXIT_FAILED)
    status = client.status(key, describe=True)
    print_either(json_output, status_json(status), status_line(status))


@unique.command()
@with_client
def free(client: Client, value: ValueArgument, who: WhoOption = None, json_output: JsonOption = False) -> None:
    """Release a unique value, so that the next submit with it creates a new task.

    Refused while the task that holds the value is unfinished.

    In Python, use `Client.free_unique`.
    """
    key = client.free_unique(value, who=who)
    text = f"{value!r} is released: it belonged to task {key}" if key else f"{value!r} was not in use"
    print_either(json_output, {"value": value, "key": key}, text)
