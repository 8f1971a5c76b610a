"""`quorate doctor`: diagnoses problems in a cluster and suggests fixes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict
from datetime import UTC, datetime

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.node.monitoring.diagnosis import Finding, diagnose, expiring_inputs, late_dependents
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.log.reasons import Cause
from quorate.cluster.values.views import MachineView, QueueView, UnfinishedView

DELAYED_TASKS_MAX = 1000
DEPENDENT_QUEUES_MAX = 20  # each costs a read from Kafka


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
    findings += expiring_inputs(list(_oldest_dependents(client, queues)), machines)
    if not any(one.is_wrong for one in findings):  # otherwise the search might only wait for its timeout
        with suppress(Unavailable):
            findings += late_dependents(client.delayed(limit=DELAYED_TASKS_MAX).tasks, machines)
    print_findings(findings, machines, json_output=json_output)


def _oldest_dependents(client: Client, queues: Sequence[QueueView]) -> Iterator[UnfinishedView]:
    """Yield the oldest listed task of each of the largest queues that wait for dependencies."""
    blocked = (queue for queue in queues if queue.reason == Cause.AFTER.queue_code)
    with suppress(Unavailable):  # the other findings explain it
        for queue in sorted(blocked, key=lambda queue: -queue.waiting)[:DEPENDENT_QUEUES_MAX]:
            if tasks := next(client.unfinished(handler=queue.handler)).tasks:
                yield min(tasks, key=lambda task: task.submitted_ms)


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
