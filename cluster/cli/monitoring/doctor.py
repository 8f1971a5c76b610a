"""`quorate doctor`: diagnoses problems in a cluster and suggests fixes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.node.monitoring.diagnosis import Finding, diagnose
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.views import MachineView


@with_client
def doctor(client: Client, json_output: JsonOption = False) -> None:
    """Diagnose problems with nodes, workers, queues, settings, Kafka, clocks, disks, certificates and limits.

    Only the nodes at the given addresses and their workers are checked, so list all nodes. For a node that does not
    start, run `quorate node --check` with its settings. Exits with status 1 if there is an error.

    In Python, `Client.machines` returns the reports on the hosts, without a diagnosis.
    """
    nodes = client.nodes()
    if not nodes:
        raise Unavailable(
            "no node is responding: check the addresses; if a node does not start, run `quorate node --check` with its "
            "settings"
        )
    machines = client.machines()
    try:
        queues = client.queues().queues
    except Unavailable:  # no node is ready, which the other findings explain
        queues = ()
    findings = diagnose(nodes, machines, datetime.now(UTC), queues)
    print_findings(findings, machines, json_output=json_output)


def print_findings(findings: Sequence[Finding], machines: Sequence[MachineView], *, json_output: bool) -> None:
    """Print the findings. Raises `typer.Exit` if any of them is an error."""
    is_healthy = not any(finding.is_wrong for finding in findings)
    if json_output:
        described = {"findings": list(map(asdict, findings)), "machines": list(map(asdict, machines))}
        print_json({"is_well": is_healthy, **described})
    else:
        for finding in findings:
            echo(f"{'error  ' if finding.is_wrong else 'warning'}  {finding.about}: {finding.sentence}")
        errors = sum(finding.is_wrong for finding in findings)
        counts = f"{counted(errors, 'error')}, {counted(len(findings) - errors, 'warning')}"
        echo(f"checked {', '.join(one.node for one in machines)}: {counts if findings else 'no problems found'}")
    if not is_healthy:
        raise typer.Exit(EXIT_FAILED)
