"""`quorate result`: prints a task's return value."""

from __future__ import annotations

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, KeyArgument, TimeoutOption
from quorate.cluster.cli.terminal import print_json
from quorate.cluster.client.client import Client


@with_client
def result(client: Client, key: KeyArgument, timeout_s: TimeoutOption = 60.0, json_output: JsonOption = False) -> None:
    """Wait for a task and print its return value as JSON.

    Exits with status 1 if the task failed permanently, or 3 on timeout.
    """
    value = client.result(key, timeout_s)
    print_json({"key": key, "result": value} if json_output else value)
