"""Defines the Typer application of `quorate`. Also runs as `python -m quorate.cluster.cli.main`."""

from __future__ import annotations

from typing import Annotated

import typer

from quorate.cluster.cli.commands import CommandGroup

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


if __name__ == "__main__":
    app()
