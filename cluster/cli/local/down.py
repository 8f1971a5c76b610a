"""`quorate down`: stops a local cluster, keeping its data for the next `quorate up`."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Annotated

import typer

from quorate.cluster.cli.outcome import JsonOption, duration_option, reporting_errors
from quorate.cluster.cli.terminal import echo, print_either
from quorate.cluster.local.local_cluster import LocalCluster


def report_wait(message: str) -> None:
    echo(f"{message}; Ctrl-C interrupts its tasks", err=True)


def down(
    directory: Annotated[Path, typer.Option("--dir", help="The directory that was given to `quorate up`.")],
    grace_s: Annotated[
        float | None,
        duration_option("--grace-s", "How long to wait for running tasks. Default: until they finish, or Ctrl-C."),
    ] = None,
    json_output: JsonOption = False,
) -> None:
    """Stop the workers, the nodes and the broker of a local cluster. Its data is kept."""
    with reporting_errors():
        ended = LocalCluster.attach(directory).down(math.inf if grace_s is None else grace_s, report_wait)
        print_either(json_output, {"ended": ended}, f"stopped: {', '.join(ended) or 'nothing was running'}")
