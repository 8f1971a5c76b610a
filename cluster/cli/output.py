"""`quorate output KEY`: the last part of what a task printed and logged."""

from __future__ import annotations

from dataclasses import asdict

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, KeyArgument, ending
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client


@asks
def output(client: Client, key: KeyArgument, json_output: JsonOption = False) -> None:
    """Show what a task wrote. The node that ran it keeps the newest in memory; exit 1 when nothing is kept."""
    view = client.output(key)
    if json_output:
        print_json({"key": key, "node": None, "text": None} if view is None else asdict(view))
    elif view is not None:
        echo(view.text, nl=not view.text.endswith("\n"))
    if view is None:
        raise ending(
            f"nothing is kept of task {key}: it wrote nothing, has not ended, or it is too long ago", EXIT_FAILED
        )
