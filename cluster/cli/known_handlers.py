"""Names of handlers, for people who type them: completed by the shell, and the nearest one where there is none of that name."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorate.cluster.cli.outcome import client_for
from quorate.cluster.cli.terminal import echo
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.refusals import no_handler


def complete_handler(context: typer.Context, incomplete: str) -> list[str]:
    """Of the cluster that the command line names, or $QUORATE_API; none where no node answers."""
    api, directory = context.params.get("api"), context.params.get("directory")
    try:
        with client_for(api, None if directory is None else Path(directory)) as client:
            return [name for name in sorted(_known(client)) if name.startswith(incomplete)]
    except QuorateError:
        return []


HandlerArgument = Annotated[
    str | None,
    typer.Argument(metavar="NAME", help="Name of the handler.", show_default=False, autocompletion=complete_handler),
]
HandlerOption = Annotated[
    str, typer.Option("--handler", metavar="NAME", help="Only tasks of this handler.", autocompletion=complete_handler)
]


def warn_if_unknown(client: Client, name: str) -> None:
    """It may come later, or be gone; but a typing error should not pass in silence."""
    known = _known(client)
    if name not in known:
        echo(no_handler(name, known, "now"), err=True)


def _known(client: Client) -> set[str]:
    return {handler for view in client.nodes() for handler in view.handlers}
