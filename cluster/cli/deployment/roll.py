"""`quorate member roll`: restarts the nodes one at a time while the cluster keeps working.

A node opens a new session whenever it starts, so a changed session number shows that it has restarted. `node.peer` is a
node's Raft address, and `node_s` the time allowed for each node's restart.
"""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Annotated

import typer

from quorate.cluster.cli.outcome import ApiOption, DirOption, client_for, duration_option, reporting_errors
from quorate.cluster.cli.terminal import echo
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.errors import Refused, SettingsError, Unavailable
from quorate.cluster.values.views import NodeView

POLL_S = 0.2
INITIAL_READY_S = 10.0  # time for all nodes to be ready before the first restart
NODE_TIMEOUT_S = 900.0


def roll(
    command: Annotated[
        str,
        typer.Option(
            "--with",
            metavar="COMMAND",
            help="Command that restarts one node, such as 'ssh {host} systemctl restart quorate' or 'docker restart "
            "{name}'. Not needed with --dir.",
            show_default=False,
        ),
    ] = "",
    node_s: Annotated[
        float, duration_option("--timeout", "How long to wait for each node to restart, at least 1s.", least_s=1.0)
    ] = NODE_TIMEOUT_S,
    api: ApiOption = None,
    directory: DirOption = None,
) -> None:
    """Restart all nodes one at a time, for a rolling upgrade.

    The leader is restarted last. Each restart waits until all nodes are ready again.
    """
    with reporting_errors(), client_for(api, directory) as client:
        if command:
            restart = _by_command(command)
        elif directory is not None:
            restart = _local(directory, node_s)
        else:
            raise SettingsError(
                "no restart command: give --with COMMAND, in which {name} and {host} are replaced for each node"
            )
        rolling = RollingRestart(client, restart, node_s)
        while (node := rolling.next()) is not None:
            echo(f"restarting {node.name} ...")
            rolling.restart(node)
        echo("all nodes were restarted")


class RollingRestart:
    """A rolling restart.

    The `restart` argument is a function that makes a node stop and start again. It need not wait for that to happen.
    """

    def __init__(self, client: Client, restart: Callable[[NodeView], None], node_s: float) -> None:
        self._client = client
        self._restart = restart
        self._node_s = node_s
        self._initial_sessions = {node.peer: node.session for node in self._await_all_ready(INITIAL_READY_S)}

    def next(self) -> NodeView | None:
        """Return the next node to restart, or None. The leader is last, because each election pauses the cluster."""
        remaining = [
            node
            for node in self._await_all_ready(self._node_s)
            if node.session == self._initial_sessions.get(node.peer)
        ]
        return min(remaining, key=lambda node: (node.is_leader, node.name), default=None)

    def restart(self, node: NodeView) -> None:
        """Trigger the node's restart, and wait until it no longer reports its old session. Raises `Unavailable`."""
        self._restart(node)
        for _ in polling(self._node_s, POLL_S):
            if node.session not in [view.session for view in self._client.nodes() if view.peer == node.peer]:
                return
        raise Unavailable(f"{node.name} did not stop within {self._node_s:g} s; the remaining nodes were not restarted")

    def _await_all_ready(self, within_s: float) -> list[NodeView]:
        for _ in polling(within_s, POLL_S):
            nodes = self._client.nodes()
            ready = {node.peer for node in nodes if node.ready}
            if not (missing := [member.node for member in self._client.members() if member.node not in ready]):
                return nodes
        raise Unavailable(
            f"{', '.join(missing)} not ready, or not listed in --api: restarting another node could lose the quorum"
        )


def _by_command(command: str) -> Callable[[NodeView], None]:
    """Return a function that restarts a node by running the user's --with command."""

    def restart(node: NodeView) -> None:
        host = node.peer.rpartition(":")[0].strip("[]")
        argv = [part.replace("{name}", node.name).replace("{host}", host) for part in shlex.split(command)]
        try:
            result = subprocess.run(argv, check=False)
        except OSError as error:
            raise SettingsError(f"--with: {argv[0]} cannot be started: {error.strerror}") from None
        if result.returncode:
            raise Refused(
                f"{shlex.join(argv)} exited with status {result.returncode}; the remaining nodes were not restarted"
            )

    return restart


def _local(directory: Path, node_s: float) -> Callable[[NodeView], None]:
    """Return a function that restarts a node of the cluster that `quorate up` started in `directory`."""
    cluster = LocalCluster.attach(directory)

    def restart(node: NodeView) -> None:
        cluster.restart_node(node.name, timeout_s=node_s)
        cluster.leave()  # the new process keeps running after this command exits

    return restart
