"""`quorate down`: stops a local cluster, keeping its data for the next `quorate up`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorate.cluster.cli.outcome import JsonOption, reporting_errors
from quorate.cluster.cli.terminal import print_either
from quorate.cluster.local.local_cluster import LocalCluster


def down(
    directory: Annotated[Path, typer.Option("--dir", help="The directory that was given to `quorate up`.")],
    json_output: JsonOption = False,
) -> None:
    """Stop the workers, the nodes and the broker of a local cluster. Its data is kept."""
    with reporting_errors():
        ended = LocalCluster.attach(directory).down()
        print_either(json_output, {"ended": ended}, f"stopped: {', '.join(ended) or 'nothing was running'}")
