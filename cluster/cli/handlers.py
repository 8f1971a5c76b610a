"""`quorate handlers`: where handlers come from on each node, in which versions; loaded anew, disabled and enabled while it runs. And what
waits for handlers that no node has, to be renamed or purged.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.outcome import NO_NODE, JsonOption, WhoOption, moment
from quorate.cluster.cli.terminal import echo, print_json, print_table
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.views import HandlersView

SourceArgument = Annotated[
    str, typer.Argument(metavar="SOURCE", help="As `quorate handlers list` names it.", show_default=False)
]

OldArgument = Annotated[str, typer.Argument(metavar="OLD", help="A handler's former name.", show_default=False)]
NewArgument = Annotated[str, typer.Argument(metavar="NEW", help="One that some node has.", show_default=False)]

handlers = typer.Typer(no_args_is_help=True, help="Show, reload and disable sources of handlers.")


@handlers.command("list")
@asks
def list_handlers(client: Client, json_output: JsonOption = False) -> None:
    """Show the sources of handlers of the nodes that answer, the tasks that wait for handlers that no node has, and renames."""
    views = client.handlers()
    if not views:
        raise Unavailable(NO_NODE)
    _show(views, json_output)


@handlers.command()
@asks
def reload(
    client: Client,
    source: Annotated[str, typer.Argument(metavar="[SOURCE]", help="Default: all of them.", show_default=False)] = "",
    json_output: JsonOption = False,
) -> None:
    """Load handlers anew on every node. Running tasks finish in the old version; one that does not load is refused."""
    views = client.reload_handlers(source)
    if json_output:
        _show(views, json_output)
    else:
        names = ", ".join(view.node for view in views)
        echo(f"being loaded on {names}: `quorate handlers list` tells what becomes of it")


@handlers.command()
@asks
def disable(client: Client, source: SourceArgument, who: WhoOption = None) -> None:
    """Run nothing more of a source, on any node. Its tasks wait until it is enabled; new ones are refused if no other source has them."""
    known = {one.name for view in client.handlers() for one in view.sources}
    if source not in known:
        names = ", ".join(sorted(known)) or "none"
        raise Refused(f"no node has a source of handlers named {source!r}; there are: {names}")
    client.pause(f"source:{source}", who=who)
    echo(f"{source} is disabled: its tasks wait until `quorate handlers enable {source}`")


@handlers.command()
@asks
def enable(client: Client, source: SourceArgument, who: WhoOption = None) -> None:
    """Load a disabled source again."""
    client.resume(f"source:{source}", who=who)
    echo(f"{source} is enabled")


@handlers.command()
@asks
def rename(client: Client, old: OldArgument, new: NewArgument, who: WhoOption = None) -> None:
    """Run what waits for OLD, which no node has, as NEW, and so whatever is still submitted as OLD."""
    count = {one.handler: one.tasks for one in client.rename_handler(old, new, who=who).waiting}.get(old, 0)
    if old in {handler for view in client.handlers() for one in view.sources for handler in one.handlers}:
        echo(f"{old} is {new} as soon as no node has {old} any more; until then its tasks run there")
    else:
        echo(f"{old} is {new} from now on, for {count} tasks that wait too: `quorate handlers unrename {old}` ends it")


@handlers.command()
@asks
def unrename(client: Client, old: OldArgument, who: WhoOption = None) -> None:
    """Take a rename back. Tasks that were renamed meanwhile stay so."""
    client.unrename_handler(old, who=who)
    echo(f"{old} is {old} again")


def _show(views: Sequence[HandlersView], json_output: bool) -> None:
    if json_output:
        print_json([asdict(view) for view in views])
        return
    table = Table(title="handlers")
    for title in ("node", "source", "version", "state"):
        table.add_column(title, no_wrap=True)
    table.add_column("handlers")
    table.add_column("last trouble")
    for view in views:
        for one in view.sources:
            table.add_row(view.node, one.name, one.version, one.state, ", ".join(one.handlers), one.why)
    print_table(table)
    best = max(views, key=lambda view: view.is_all_waiting)
    for waits in best.waiting:
        echo(
            f"{waits.tasks} tasks wait for {waits.handler}, which no node has: `quorate handlers rename {waits.handler} NEW`, or "
            f"`quorate purge handler:{waits.handler}`"
        )
    if not best.is_all_waiting:
        echo("not all that waits was looked through yet: there may be more tasks whose handler no node has")
    for made in best.renames:
        echo(
            f"{made.old} is {made.new}, says {made.who} ({moment(made.at_ms)}): `quorate handlers unrename {made.old}`"
        )
