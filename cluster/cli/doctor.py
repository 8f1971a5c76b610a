"""`quorate doctor`: what is wrong with the cluster, and what to do."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime

import typer

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.engine.members.diagnosis import Finding, diagnose
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.views import MachineView


@asks
def doctor(client: Client, json_output: JsonOption = False) -> None:
    """Look at nodes, settings, brokers, topics, clocks, disks, certificates and limits. Ends with 1 if something is wrong.

    It asks the nodes at the given addresses: name all. A node that does not start says more with `quorate node .. --check`.
    """
    nodes = client.nodes()
    if not nodes:
        raise Unavailable("no node answers: check the addresses; `quorate node .. --check` says why one does not start")
    machines = client.machines()
    say(diagnose(nodes, machines, datetime.now(UTC)), machines, json_output=json_output)


def say(findings: Sequence[Finding], machines: Sequence[MachineView], *, json_output: bool) -> None:
    """Raises `typer.Exit` if something is wrong."""
    is_well = not any(one.is_wrong for one in findings)
    if json_output:
        told = {"is_well": is_well, "findings": list(map(asdict, findings)), "machines": list(map(asdict, machines))}
        print_json(told)
    else:
        for one in findings:
            echo(f"{'wrong' if one.is_wrong else 'watch'}  {one.about}: {one.sentence}")
        wrong = sum(one.is_wrong for one in findings)
        result = f"{wrong} wrong, {len(findings) - wrong} to watch" if findings else "nothing is wrong"
        echo(f"looked at {', '.join(one.node for one in machines)}: {result}")
    if not is_well:
        raise typer.Exit(EXIT_FAILED)
