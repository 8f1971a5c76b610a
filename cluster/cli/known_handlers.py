"""Completes handler names in the shell, and suggests the closest name for an unknown handler."""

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
    """Return the matching handlers of the cluster on the command line or in $QUORATE_API; none if it is unreachable."""
    api, directory = context.params.get("api"), context.params.get("directory")
    try:
        with client_for(api, None if directory is None else Path(directory)) as client:
            return [name for name in sorted(_deployed_handlers(client)) if name.startswith(incomplete)]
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
    """Warn about a possible typo. An unknown handler is not an error, as it may be deployed later or be removed."""
    known = _deployed_handlers(client)
    if name not in known:
        echo(no_handler(name, known, "now"), err=True)


def _deployed_handlers(client: Client) -> set[str]:
    return {handler for view in client.nodes() for handler in view.handlers}
