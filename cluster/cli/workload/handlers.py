"""`quorate handlers`: lists, reloads, disables and renames handlers, and shows tasks whose handler is missing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.local.reloading import RELOAD_S, reload_everywhere, require_live, summary
from quorate.cluster.cli.outcome import JsonOption, TimeoutOption, WhoOption, answered, local_time
from quorate.cluster.cli.tables import new_table, print_table
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import HandlersView

SourceArgument = Annotated[
    str,
    typer.Argument(
        metavar="SOURCE", help="Name of the handler source, as shown by `quorate handlers list`.", show_default=False
    ),
]

OldArgument = Annotated[str, typer.Argument(metavar="OLD", help="The handler's old name.", show_default=False)]
NewArgument = Annotated[
    str,
    typer.Argument(
        metavar="NEW", help="The handler's new name. At least one node must have this handler.", show_default=False
    ),
]

handlers = typer.Typer(no_args_is_help=True, help="List, reload, disable and rename handlers.")


@handlers.command("list")
@with_client
def list_handlers(client: Client, json_output: JsonOption = False) -> None:
    """List each node's handler sources, the tasks waiting for a missing handler, and active renames.

    In Python, use `Client.handlers`.
    """
    _show(answered(client.handlers()), json_output)


@handlers.command()
@with_client
def reload(
    client: Client,
    source: Annotated[
        str,
        typer.Argument(
            metavar="SOURCE", help="The handler source to reload. Default: all sources.", show_default=False
        ),
    ] = "",
    timeout_s: TimeoutOption = RELOAD_S,
    no_wait: Annotated[
        bool, typer.Option("--no-wait", help="Return as soon as the nodes have started to load.")
    ] = False,
    json_output: JsonOption = False,
) -> None:
    """Reload handlers on every node, and wait until the new code is live.

    Running tasks finish on the old version. If the new version fails to load, the old one stays in use and the command
    exits with status 1. Workers are not reloaded: restart them.

    In Python, use `Client.reload_handlers`.
    """
    views = reload_everywhere(client, source, None if no_wait else timeout_s)
    if json_output:
        _show(views, json_output)
    require_live(views, source)
    if not json_output:
        echo(summary(views, source))


@handlers.command()
@with_client
def disable(client: Client, source: SourceArgument, who: WhoOption = None) -> None:
    """Disable a handler source on every node.

    Its queued tasks wait until it is enabled. New tasks are refused unless another source provides their handler.

    In Python, use `Client.pause` with `"source:NAME"`.
    """
    known = {source.name for view in client.handlers() for source in view.sources}
    if source not in known:
        names = ", ".join(sorted(known)) or "none"
        raise Refused(f"no node has a handler source named {source!r}; the sources are: {names}")
    client.pause(f"source:{source}", who=who)
    echo(f"{source} is disabled: its tasks wait until `quorate handlers enable {source}`")


@handlers.command()
@with_client
def enable(client: Client, source: SourceArgument, who: WhoOption = None) -> None:
    """Enable a disabled handler source and load it again.

    In Python, use `Client.resume` with `"source:NAME"`.
    """
    client.resume(f"source:{source}", who=who)
    echo(f"{source} is enabled")


@handlers.command()
@with_client
def rename(client: Client, old: OldArgument, new: NewArgument, who: WhoOption = None) -> None:
    """Run tasks submitted for handler OLD with handler NEW.

    The rename applies to queued and future tasks, once no node has OLD.

    In Python, use `Client.rename_handler`.
    """
    # The answer's `waiting` lists the queued tasks of each handler that no node has.
    count = {one.handler: one.tasks for one in client.rename_handler(old, new, who=who).waiting}.get(old, 0)
    if old in {handler for view in client.handlers() for source in view.sources for handler in source.handlers}:
        echo(f"{old} will be renamed to {new} once no node has {old}; until then its tasks run unchanged")
    else:
        echo(
            f"{old} is renamed to {new}, including {counted(count, 'queued task')}; undo with `quorate handlers "
            f"unrename {old}`"
        )


@handlers.command()
@with_client
def unrename(client: Client, old: OldArgument, who: WhoOption = None) -> None:
    """Undo a rename. Tasks that were already renamed keep the new name.

    In Python, use `Client.unrename_handler`.
    """
    client.unrename_handler(old, who=who)
    echo(f"{old} is no longer renamed")


def _show(views: Sequence[HandlersView], json_output: bool) -> None:
    if json_output:
        print_json([asdict(view) for view in views])
        return
    table = new_table("node", "source", "version", "state", wrapped=["handlers", "last error"], title="handlers")
    for view in views:
        for source in view.sources:
            table.add_row(view.node, source.name, source.version, source.state, ", ".join(source.handlers), source.why)
    print_table(table)
    # `waiting` covers the whole cluster. Prefer a node that has finished counting (`is_all_waiting`).
    cluster_view = max(views, key=lambda view: view.is_all_waiting)
    for queue in cluster_view.waiting:
        echo(
            f"{counted(queue.tasks, 'task')} waiting for {queue.handler}, which no node has: use `quorate "
            f"handlers rename {queue.handler} NEW` or `quorate purge handler:{queue.handler}`"
        )
    if not cluster_view.is_all_waiting:
        echo("the scan of waiting tasks is not finished: more tasks may be waiting for a missing handler")
    for renamed in cluster_view.renames:
        echo(
            f"{renamed.old} was renamed to {renamed.new} by {renamed.who} ({local_time(renamed.at_ms)}); undo with `quorate "
            f"handlers unrename {renamed.old}`"
        )
