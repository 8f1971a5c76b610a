"""`quorate schedule`: manages cron, interval and one-time schedules.

In a `ScheduleView`, `coming` lists the next fire times; as an argument, `coming` says how many of them to fetch.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated, Any, cast

import typer

from quorate.cluster.cli.cluster_command import with_client, with_client_reserving
from quorate.cluster.cli.failures.task_text import ArgsOption
from quorate.cluster.cli.outcome import JsonOption, WhoOption, duration_option, local_time, seconds
from quorate.cluster.cli.tables import new_table, print_table
from quorate.cluster.cli.terminal import echo, print_either, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.client.schedule_calls import FIRE_TIMES_SHOWN
from quorate.cluster.client.submitting.json_tasks import parse_arguments
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.schedule import Misfire, Overlap, cron_warnings
from quorate.cluster.values.task import Priority
from quorate.cluster.values.timing import read_moment
from quorate.cluster.values.views import ScheduleView
from quorate.executor import Guarantee, decode_arguments

NameArgument = Annotated[str, typer.Argument(metavar="NAME", help="Name of the schedule.", show_default=False)]
# The text that `show` prints for each reason why firings were skipped.
SKIPPED = {
    "misfire": "the cluster could not fire them in time",
    "overlap": "the previous run had not finished",
    "full": "too many firings were already pending",
}

schedule = typer.Typer(no_args_is_help=True, help="Manage periodic tasks: cron, interval and one-time schedules.")


@schedule.command("add")
@with_client
def add_schedule(
    client: Client,
    name: NameArgument,
    handler: Annotated[str, typer.Argument(metavar="HANDLER", help="Name of the handler to run.", show_default=False)],
    cron: Annotated[
        str, typer.Option(metavar="'M H D M W'", help="Cron expression with five fields, or an alias such as @daily.")
    ] = "",
    every_s: Annotated[
        float, duration_option("--every", "Fire at a fixed interval, such as 30s, 15m, 6h or 2d.", show_default=False)
    ] = 0.0,
    at: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            help="Fire once: 2027-01-31T09:00+01:00, 2027-01-31T08:00Z, or 2027-01-31T09:00 together with --zone.",
        ),
    ] = "",
    zone: Annotated[
        str, typer.Option(help="IANA time zone for --cron and --at, such as Europe/Berlin. Default for --cron: UTC.")
    ] = "",
    args: ArgsOption = "[]",
    misfire: Annotated[
        Misfire,
        typer.Option(
            help="What to do with firings missed by more than a minute: skip them, run only the latest (once), or run all."
        ),
    ] = Misfire.ONCE,
    overlap: Annotated[
        Overlap,
        typer.Option(
            help="What to do if the previous run has not finished: allow both to run, skip this firing, or queue it."
        ),
    ] = Overlap.ALLOW,
    jitter_s: Annotated[
        float, duration_option("--jitter", "Delay each firing by a random time up to this long.")
    ] = 0.0,
    expires_s: Annotated[
        float, duration_option("--expires", "Drop a task that has not started this long after it was due. 0: never.")
    ] = 0.0,
    time_argument: Annotated[
        str, typer.Option(metavar="ARGUMENT", help="Pass the scheduled time to the handler as this keyword argument.")
    ] = "",
    kind: Annotated[str, typer.Option(help="The kind of each task, as for `quorate submit`.")] = "",
    tenant: Annotated[str, typer.Option(metavar="NAME", help="The tenant of each task.")] = "",
    tags: Annotated[list[str] | None, typer.Option("--tag", metavar="TAG", help="A tag of each task.")] = None,
    priority: Annotated[str, typer.Option(help="Priority of each task: high, normal or low.")] = "normal",
    guarantee: Annotated[
        Guarantee | None,
        typer.Option(help="Delivery guarantee of each task, as for `quorate submit`.", show_default="the handler's"),
    ] = None,
    replace: Annotated[
        bool,
        typer.Option("--replace", help="Replace an existing schedule that has the same name but different settings."),
    ] = False,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Add a schedule. Each firing creates exactly one task, even across leader changes.

    Give one of --cron, --every and --at. Adding an identical schedule again changes nothing.
    """
    is_new = client.schedules.add(
        name,
        handler,
        parse_arguments(args),
        cron=cron,
        every_s=every_s,
        at=read_moment(at, zone) if at else None,
        zone=zone or "UTC",
        misfire=misfire.value,
        overlap=overlap.value,
        jitter_s=jitter_s,
        expires_s=expires_s,
        time_argument=time_argument,
        kind=kind,
        tenant=tenant,
        tags=tags or (),
        priority=cast(Priority, priority),  # the node validates it
        guarantee=guarantee.value if guarantee else "",
        replace=replace,
        who=who,
    )
    for warning in cron_warnings(cron):
        echo(f"warning: {warning}", err=True)
    views = client.schedules.list(name, coming=1)
    next_time = _next(views[0]) if views else None
    text = f"{name} {'is scheduled' if is_new else 'already exists'}" + (f", next at {next_time}" if views else "")
    print_either(json_output, {"name": name, "is_new": is_new, "next": next_time}, text)


@schedule.command("list")
@with_client
def list_schedules(client: Client, json_output: JsonOption = False) -> None:
    """List all schedules and their next fire times."""
    views = client.schedules.list(coming=1)
    if json_output:
        print_json([_as_json(view) for view in views])
        return
    if not views:
        echo("no schedules")
        return
    rows = ((view.name, view.handler, _when(view), _next(view), view.fired, _last(view)) for view in views)
    print_table(new_table("name", "handler", "when", "next", "fired", "last", rows=rows))


@schedule.command()
@with_client
def show(client: Client, name: NameArgument, json_output: JsonOption = False) -> None:
    """Show a schedule's settings, last firing and next fire times.

    In Python, use `ScheduleCalls.list` on `client.schedules`.
    """
    view = _find_schedule(client, name, FIRE_TIMES_SHOWN)
    if json_output:
        print_json(_as_json(view))
        return
    rows: list[tuple[str, object]] = [
        ("handler", view.handler),
        ("arguments", json.dumps(_arguments(view), default=str, ensure_ascii=False)),
        ("when", _when(view)),
        ("jitter", seconds(view.jitter_ms / 1000) if view.jitter_ms else ""),
        ("expires after", seconds(view.expires_ms / 1000) if view.expires_ms else ""),
        ("misfire", view.misfire),
        ("overlap", view.overlap),
        ("kind", view.kind),
        ("tenant", view.tenant),
        ("tags", ", ".join(view.tags)),
        ("priority", view.priority),
        ("guarantee", view.guarantee),
        ("time argument", view.time_argument),
        ("changed", f"{local_time(view.changed_ms)} by {view.who}"),
        ("fired", f"{view.fired} ({view.waiting} not yet stored in Kafka)" if view.waiting else view.fired),
        ("last", _last(view)),
        ("last skipped", _skipped(view)),
        ("next", "\n".join(view.coming) or _next(view)),
    ]
    print_table(
        new_table(wrapped=("", ""), rows=(row for row in rows if row[1] != ""), title=view.name, show_header=False)
    )


@schedule.command("next")
@with_client
def next_times(
    client: Client,
    name: NameArgument,
    count: Annotated[int, typer.Option("--count", "-n", min=1, max=1000, help="Number of fire times to print.")] = 10,
    json_output: JsonOption = False,
) -> None:
    """Print a schedule's next fire times, in its time zone.

    In Python, use `ScheduleCalls.list` on `client.schedules`.
    """
    view = _find_schedule(client, name, count)
    lines = [f"{fire_time}  {view.zone}" for fire_time in view.coming]
    print_either(json_output, view.coming, "\n".join(lines) or _next(view))


@schedule.command()
@with_client
def pause(client: Client, name: NameArgument, who: WhoOption = None) -> None:
    """Pause a schedule.

    Firings that are due during the pause are skipped. A one-time schedule fires when it is resumed.
    """
    client.schedules.pause(name, who=who)
    echo(f"{name} is paused until `quorate schedule resume {name}`")


@schedule.command()
@with_client
def resume(client: Client, name: NameArgument, who: WhoOption = None) -> None:
    """Resume a paused schedule."""
    client.schedules.resume(name, who=who)
    echo(f"{name} is resumed")


@schedule.command()
@with_client_reserving(keys_block=1)
def run(client: Client, name: NameArgument, who: WhoOption = None, json_output: JsonOption = False) -> None:
    """Run a schedule's task now, in addition to its regular firings, and print the task's key."""
    key = client.schedules.run(name, who=who).key
    print_either(json_output, {"key": key, "name": name}, key)


@schedule.command()
@with_client
def remove(client: Client, name: NameArgument, who: WhoOption = None) -> None:
    """Remove a schedule. Tasks that it has already created still run."""
    client.schedules.remove(name, who=who)
    echo(f"{name} is removed")


def _find_schedule(client: Client, name: str, coming: int) -> ScheduleView:
    views = client.schedules.list(name, coming=coming)
    if not views:
        raise Refused(f"there is no schedule {name!r}: see `quorate schedule list`")
    return views[0]


def _when(view: ScheduleView) -> str:
    if view.cron:
        return f"{view.cron}  {view.zone}"
    return f"every {seconds(view.every_ms / 1000)}" if view.every_ms else "once"


def _next(view: ScheduleView) -> str:
    """Return the next fire time, or why there is none."""
    if view.is_paused:
        return "paused"
    if view.error:
        return f"unknown: {view.error}"
    return view.coming[0] if view.coming else "never again"


def _last(view: ScheduleView) -> str:
    return f"{local_time(view.last_ms)} (task {view.last_key})" if view.last_key else ""


def _skipped(view: ScheduleView) -> str:
    """Describe the last period in which firings were skipped, or return "" if there is none."""
    if not view.skipped:
        return ""
    # The end is exclusive, so a period of one millisecond is a single fire time.
    until = f" until {local_time(view.skipped_before_ms)}" if view.skipped_before_ms > view.skipped_from_ms + 1 else ""
    return f"{local_time(view.skipped_from_ms)}{until}: {SKIPPED.get(view.skipped, view.skipped)}"


def _arguments(view: ScheduleView) -> Sequence[Any] | dict[str, Any]:
    """Decode the arguments for display: a list, a dictionary, or a list that ends in the keyword arguments."""
    args, kwargs = decode_arguments(view.arguments)
    return [*args, kwargs] if args and kwargs else args or kwargs or []


def _as_json(view: ScheduleView) -> dict[str, Any]:
    return {**asdict(view), "arguments": _arguments(view)}
