"""The options and the output that the commands which show tasks share."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial
from typing import Annotated, Any

import typer

from quorate.cluster.cli.outcome import local_time
from quorate.cluster.client.submitting.json_tasks import visible_arguments
from quorate.cluster.values.task import TaskDescription
from quorate.cluster.values.views import DeadView, DoubtView, ExplainView, RunView, UnfinishedView
from quorate.executor import PayloadError

ARGS_HELP = "Arguments for the handler: a JSON list (positional) or object (keyword)."
ArgsOption = Annotated[str, typer.Option("--args", help=ARGS_HELP)]
TenantOption = Annotated[str, typer.Option("--tenant", metavar="ID", help="Only tasks of this tenant.")]


def options_text(description: TaskDescription | None) -> str:
    """Return the options that differ from their defaults, such as "priority=high tenant=acme"."""
    options = {} if description is None else description.options
    options |= {"tags": ",".join(options["tags"])} if "tags" in options else {}
    return " ".join(
        f"{name.removesuffix('_ms')}={local_time(value) if name.endswith('_ms') else value}"
        for name, value in options.items()
    )


def label(handler: str, kind: str, description: TaskDescription | RunView | None) -> str:
    """Return the handler's column of a table, such as "report large (acme)". An alias follows on a second line."""
    tenant, alias = (description.tenant, description.alias) if description else ("", "")
    return " ".join(filter(None, (handler, kind, tenant and f"({tenant})"))) + (f"\n{alias}" if alias else "")


def arguments_cell(description: TaskDescription | RunView | None) -> str:
    """Return the description of a task's arguments, and its tags on a second line."""
    if description is None:
        return ""
    return "\n".join(filter(None, (description.arguments_text, " ".join(f"tag:{tag}" for tag in description.tags))))


@contextmanager
def search_progress() -> Iterator[Callable[..., None]]:
    """Show a progress bar until the search ends, and yield the function that sets its `total` and `completed`."""
    from rich.console import Console  # most users of this module do not need Rich
    from rich.progress import BarColumn, Progress, TextColumn

    with Progress(TextColumn("searching"), BarColumn(), console=Console(stderr=True), transient=True) as progress:
        yield partial(progress.update, progress.add_task("searching", total=None))


def as_json(task: DeadView | DoubtView | ExplainView | UnfinishedView) -> dict[str, Any]:
    return asdict(task) | {"arguments": decoded_arguments(task.arguments)}


def decoded_arguments(encoded: bytes | None) -> Any:
    """Decode stored arguments for display. Return an explanatory string if they are unreadable."""
    if encoded is None:
        return None
    try:
        args, kwargs = visible_arguments(encoded)
    except PayloadError as unreadable:
        return f"unreadable: {unreadable}"
    return {"args": args, "kwargs": kwargs}
