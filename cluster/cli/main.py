"""`quorate`: collects the commands. Also runs as `python -m quorate.cluster.cli.main`."""

from __future__ import annotations

from typing import Annotated

import typer

from quorate.cluster.cli.commands import CommandGroup

app = typer.Typer(
    name="quorate",
    cls=CommandGroup,
    help="Distributed tasks: Raft decides what has run, Kafka keeps the tasks.",
    no_args_is_help=True,
    pretty_exceptions_enable=False,
)


def _say_version(is_asked: bool) -> None:
    if is_asked:
        from quorate.cluster.cli.terminal import echo
        from quorate.cluster.cli.versions import versions

        echo(versions())
        raise typer.Exit


@app.callback()
def main(
    version: Annotated[
        bool, typer.Option("--version", callback=_say_version, is_eager=True, help="Show the versions of the parts.")
    ] = False,
) -> None:
    pass


if __name__ == "__main__":
    app()
