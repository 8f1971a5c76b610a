"""`quorate member update-pods`: runs the updater of the Helm chart in the foreground until SIGTERM or SIGINT."""

from __future__ import annotations

import signal
from typing import Annotated

import typer

from quorate.cluster.cli.log_setup import LogOption, log_to_stderr
from quorate.cluster.cli.outcome import ApiOption, reporting_errors
from quorate.cluster.client.api_access import api_access
from quorate.cluster.stop_flag import StopFlag
from quorate.executor.internal_api import LogForm

STEP_S = 2.0


def update_pods(
    statefulset: Annotated[str, typer.Argument(help="Name of the voters' StatefulSet, in this pod's namespace.")],
    probes: Annotated[
        str, typer.Option(metavar="HOST:PORT", help="Address for the /livez and /readyz health checks.")
    ] = "",
    api: ApiOption = None,
    log: LogOption = LogForm.TEXT,
) -> None:
    """Keep replacing the voters' outdated pods on Kubernetes, without losing the quorum.

    The Helm chart runs this command. The StatefulSet needs the update strategy OnDelete, and each node's --listen
    address must start with the name of its pod.
    """
    from quorate.cluster.kubernetes.api import StatefulSet  # imported late so that other commands start faster
    from quorate.cluster.kubernetes.updater import Updater
    from quorate.cluster.server.probes import serving_probes

    log_to_stderr(log)
    with reporting_errors():
        voters = StatefulSet(statefulset)
        addresses, _ = api_access(api or "", "", "", "")  # also refuses unusable credentials
        updater, stop = Updater(voters, addresses), StopFlag()
        for signum in (signal.SIGTERM, signal.SIGINT):
            signal.signal(signum, stop.set)
        with serving_probes(probes, updater.why_not_ready):
            updater.step()
            while not stop.wait(STEP_S):
                updater.step()
