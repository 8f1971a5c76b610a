"""`quorate member promote`: turns non-voting nodes into voters."""

from __future__ import annotations

from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, TimeoutOption
from quorate.cluster.cli.terminal import counted, print_either
from quorate.cluster.client.client import Client
from quorate.cluster.node.members.votes import promotion_refusal
from quorate.cluster.values.errors import Refused

CHANGE_S = 30.0  # the default timeout of each membership change


@with_client
def promote(
    client: Client,
    nodes: Annotated[
        list[str], typer.Argument(metavar="HOST:PORT", help="The --listen address of each node to promote.")
    ],
    instead_of: Annotated[
        str, typer.Option("--instead-of", metavar="HOST:PORT", help="A voter to replace, whether or not it is running.")
    ] = "",
    timeout_s: TimeoutOption = CHANGE_S,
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
