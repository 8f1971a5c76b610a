"""Defines the Typer application of `quorate`. Also runs as `python -m quorate.cluster.cli.main`."""

from __future__ import annotations

import gc
from typing import Annotated

import typer

from quorate.cluster.cli.commands import CommandGroup
from quorate.cluster.values.timings import DEFAULT_TIMINGS, Timings

# At the default threshold of 700 objects, garbage collection takes a tenth of the time of the imports, and an eighth of
# the cost of a task on a node. Neither leaves cycles to collect.
GC_THRESHOLD = (50_000, 20, 50)

app = typer.Typer(
    name="quorate",
    cls=CommandGroup,
    help="Quorate is a task queue for Python that stores tasks in Kafka and coordinates its nodes with Raft.",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
)


def _print_version(is_requested: bool) -> None:
    if is_requested:
        from quorate.cluster.cli.terminal import echo
        from quorate.cluster.cli.versions import versions

        echo(versions())
        raise typer.Exit


@app.callback()
def main(
    version: Annotated[
        bool,
        typer.Option(
            "--version",
            callback=_print_version,
            is_eager=True,
            help="Show the versions of Quorate and its main dependencies.",
        ),
    ] = False,
) -> None:
    pass


def run(timings: Timings = DEFAULT_TIMINGS) -> None:
    """Run the command line as this process's main program. `quorate node` uses `timings`."""
    gc.set_threshold(*GC_THRESHOLD)
    try:
        app(obj=timings)
    finally:
        gc.freeze()  # or the interpreter scans and frees every imported module before it exits


if __name__ == "__main__":
    run()
