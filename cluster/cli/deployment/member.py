"""`quorate member`: lists the members of the Raft group, and adds, drains, promotes or removes one node at a time."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.deployment.roll import roll
from quorate.cluster.cli.deployment.update_pods import update_pods
from quorate.cluster.cli.outcome import JsonOption, NodeArgument, TimeoutOption
from quorate.cluster.cli.terminal import counted, echo, print_either, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.node.members.votes import promotion_refusal
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import DrainState

TIMEOUT_S = 30.0  # a joining node first receives the whole ledger
EMPTY_WITHIN_S = 30.0
POLL_S = 0.2
# By the state that `_await_empty` returns
STATE_TEXTS = {
    "": "does not answer at the given addresses, so it may still be running tasks",
    DrainState.UNDER_WAY: "is still finishing its running tasks: see `quorate lanes`",
    DrainState.DONE: "has no tasks left",
}

member = typer.Typer(no_args_is_help=True, help="Add, remove, drain and restart the cluster's nodes.")


@member.command("list")
@with_client
def list_members(client: Client, json_output: JsonOption = False) -> None:
    """List the members of the Raft group, as seen by the first node that answers.

    In Python, use `Client.members`.
    """
    members = client.members()
    if json_output:
        print_json([asdict(view) for view in members])
        return
    for view in members:
        state = "leader" if view.is_leader else "connected" if view.connected else "not connected"
        state = "non-voting" if view.without_vote else state
        echo(f"{view.node}  {state}{', drained' if view.drained else ''}")


@member.command()
@with_client
def add(
    client: Client, node: NodeArgument, timeout_s: TimeoutOption = TIMEOUT_S, json_output: JsonOption = False
) -> None:
    """Add a node to the Raft group as a voter.

    Start the node first, with `quorate node --join --peers HOST:PORT,...` and its other settings.

    In Python, use `Client.add_member`.
    """
    group = client.add_member(node, timeout_s)
    print_either(json_output, {"group": group}, f"{node} was added; the voters are {', '.join(group)}")


@member.command()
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


@member.command()
@with_client
def promote(
    client: Client,
    nodes: Annotated[
        list[str], typer.Argument(metavar="HOST:PORT", help="The --listen address of each node to promote.")
    ],
    instead_of: Annotated[
        str, typer.Option("--instead-of", metavar="HOST:PORT", help="A voter to replace, whether or not it is running.")
    ] = "",
    timeout_s: TimeoutOption = TIMEOUT_S,
    json_output: JsonOption = False,
) -> None:
    """Promote non-voting nodes to voters.

    The resulting number of voters must be odd, and at most seven.

    In Python, use `Client.add_member`.
    """
    members = client.members()
    group = sorted(member.node for member in members if not member.without_vote)
    if why := promotion_refusal(group, nodes, instead_of):
        raise Refused(why)
    for node in nodes:
        if node not in group:
            group = client.add_member(node, timeout_s)
    if instead_of in group:
        group = client.remove_member(instead_of, timeout_s)
    print_either(json_output, {"group": group}, f"{counted(len(group), 'voter')}: {', '.join(group)}")


member.command("roll")(roll)
member.command("update-pods")(update_pods)


@member.command()
@with_client
def remove(
    client: Client, node: NodeArgument, timeout_s: TimeoutOption = TIMEOUT_S, json_output: JsonOption = False
) -> None:
    """Remove a node from the Raft group, whether or not it is running. Stop the node afterward.

    The change is refused unless a quorum of the remaining voters is connected.

    In Python, use `Client.remove_member`.
    """
    group = client.remove_member(node, timeout_s)
    print_either(json_output, {"group": group}, f"{node} was removed; the voters are {', '.join(group)}")
