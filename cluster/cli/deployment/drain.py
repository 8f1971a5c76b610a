"""`quorate member drain`: stops giving tasks to a node, which keeps running and remains a member."""

from __future__ import annotations

from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, NodeArgument, TimeoutOption
from quorate.cluster.cli.terminal import print_either
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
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
    node: NodeArgument,
    undo: Annotated[bool, typer.Option("--undo", help="Let the node accept tasks again.")] = False,
    timeout_s: TimeoutOption = EMPTY_WITHIN_S,
    json_output: JsonOption = False,
) -> None:
    """Stop giving new tasks to a node, and wait for its running tasks to finish.

    The node keeps running and remains a member. It stays drained until you use --undo.

    In Python, `Client.pause` with `"node:HOST:PORT"` starts a drain, but does not wait.
    """
    subject = f"node:{node}"  # pausing this subject drains the node
    if undo:
        client.resume(subject)
        state, message = "", f"{node} accepts tasks again"
    else:
        client.pause(subject)
        state = _await_empty(client, node, timeout_s)
        message = f"{node} is drained and {STATE_TEXTS[state]}"
    print_either(json_output, {"node": node, "drained": not undo, "drain": state}, message)


def _await_empty(client: Client, node: str, timeout_s: float) -> str:
    """Wait for the node to drain. Return the state that it reports, or "" if the client cannot reach it."""
    for _ in polling(timeout_s, POLL_S):
        views = [view for view in client.nodes() if view.peer == node]
        if not views or views[0].drain == DrainState.DONE:  # `drain` is empty until the node has learned of the drain
            return views[0].drain if views else ""
    return DrainState.UNDER_WAY.value
