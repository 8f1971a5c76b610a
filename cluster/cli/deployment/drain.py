"""`quorate member drain`: stops giving tasks to a node, which keeps running and remains a member."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, TimeoutOption
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.views import DrainState

EMPTY_WITHIN_S = 30.0
POLL_S = 0.2
# By the state that `_await_empty` returns
STATE_TEXTS = {
    "": "does not answer at the given addresses, so it may still be running tasks",
    DrainState.UNDER_WAY: "is still finishing its running tasks: see `quorate lanes`",
    DrainState.DONE: "has no tasks left",
}


@with_client
def drain(
    client: Client,
    node: Annotated[str, typer.Argument(metavar="HOST:PORT", help="The node's --listen address.")],
    undo: Annotated[bool, typer.Option("--undo", help="Let the node accept tasks again.")] = False,
    timeout_s: TimeoutOption = EMPTY_WITHIN_S,
    json_output: JsonOption = False,
) -> None:
    """Stop giving new tasks to a node, and wait for its running tasks to finish.

    The node keeps running and remains a member. It stays drained until you use --undo.
    """
    subject = f"node:{node}"  # pausing this subject drains the node
    if undo:
        client.resume(subject)
        state, message = "", f"{node} accepts tasks again"
    else:
        client.pause(subject)
        state = _await_empty(client, node, timeout_s)
        message = f"{node} is drained and {STATE_TEXTS[state]}"
    if json_output:
        print_json({"node": node, "drained": not undo, "drain": state})
    else:
        echo(message)


def _await_empty(client: Client, node: str, timeout_s: float) -> str:
    """Wait for the node to drain. Return the state that it reports, or "" if the client cannot reach it."""
    deadline = time.monotonic() + timeout_s
    while True:
        views = [view for view in client.nodes() if view.peer == node]
        if not views:
            return ""
        state = views[0].drain or DrainState.UNDER_WAY.value  # empty until the node has learned of the drain
        if state != DrainState.UNDER_WAY or time.monotonic() >= deadline:
            return state
        time.sleep(POLL_S)
