"""`quorate output`: shows the end of what a task printed and logged."""

from __future__ import annotations

from dataclasses import asdict

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, KeyArgument, error_exit
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client


@with_client
def output(client: Client, key: KeyArgument, json_output: JsonOption = False) -> None:
    """Show what a task printed and logged.

    The node that ran the task keeps recent output in memory. Exits with status 1 if no output is available.
    """
    view = client.output(key)
    if json_output:
        print_json({"key": key, "node": None, "text": None} if view is None else asdict(view))
    elif view is not None:
        echo(view.text, nl=not view.text.endswith("\n"))
    if view is None:
        raise error_exit(
            f"no output for task {key}: it has written nothing, is running in a remote worker, or finished too long ago",
            EXIT_FAILED,
        )
