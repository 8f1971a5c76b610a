"""`quorate result KEY`: what the handler returned."""

from __future__ import annotations

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.outcome import JsonOption, KeyArgument, TimeoutOption
from quorate.cluster.cli.terminal import print_json
from quorate.cluster.client.client import Client


@asks
def result(client: Client, key: KeyArgument, timeout_s: TimeoutOption = 60.0, json_output: JsonOption = False) -> None:
    """Wait for a task and print its value as JSON. Exit 1 when it is dead, 3 when the time is over."""
    value = client.result(key, timeout_s)
    print_json({"key": key, "result": value} if json_output else value)
