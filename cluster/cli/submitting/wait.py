"""`quorate wait`: waits for tasks to finish."""

from __future__ import annotations

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, KeysArgument, TimeoutOption
from quorate.cluster.cli.submitting.status import status_json, status_line
from quorate.cluster.cli.terminal import print_either
from quorate.cluster.client.client import Client
from quorate.cluster.values.task import TaskState


@with_client
def wait(client: Client, keys: KeysArgument, timeout_s: TimeoutOption = 60.0, json_output: JsonOption = False) -> None:
    """Wait for tasks to finish, and print their states.

    Exits with status 1 if a task is dead, cancelled or expired, or 3 on timeout.
    """
    client.wait(keys, timeout_s)
    statuses = client.statuses(keys)
    print_either(json_output, list(map(status_json, statuses)), "\n".join(map(status_line, statuses)))
    if any(task.state is not TaskState.DONE for task in statuses):
        raise typer.Exit(EXIT_FAILED)
