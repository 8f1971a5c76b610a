"""`quorate limit`, `pause`, `resume` and `purge`: cluster-wide runtime controls, recorded with author and time.

A *subject* is the text that names what a control applies to, such as `handler:send_mail`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.known_handlers import warn_if_unknown
from quorate.cluster.cli.outcome import JsonOption, WhoOption, YesOption, local_time
from quorate.cluster.cli.tables import new_table, print_table
from quorate.cluster.cli.terminal import echo, print_either, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.configuration.durations import parse_duration
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.limit_subjects import handler_in, named_limit_warning
from quorate.cluster.values.views import ChangeView, LimitsView, NamedLimitView

HISTORY_SHOWN = 20
TENANTS_SHOWN = 10
_RATE_UNIT = re.compile(r" (task|unit)s? per (\w+)")  # in the text of `Limit.describe`
TasksArgument = Annotated[
    str,
    typer.Argument(
        metavar="handler:NAME|lane:NAME|tenant:ID",
        help="The handler, lane or tenant, such as handler:send_mail, lane:io-long or tenant:acme.",
        show_default=False,
    ),
]
PausedArgument = Annotated[
    str,
    typer.Argument(
        metavar="SUBJECT",
        help="handler:NAME, lane:NAME or tenant:ID. limit:NAME: all tasks that use a named limit. limit:NAME/TENANT: "
        "those of one tenant.",
        show_default=False,
    ),
]
SubjectArgument = Annotated[
    str,
    typer.Argument(
        metavar="SUBJECT",
        help="What to limit. limit:NAME: a `Limit` that handlers declare, in its declared unit. "
        "limit:NAME/TENANT: its value for one tenant. "
        "total:HANDLER: concurrent tasks in the whole cluster. tenant:HANDLER: concurrent "
        "tasks per tenant. rate:HANDLER: task starts per minute in the whole cluster. handler:HANDLER or "
        "lane:LANE: concurrent tasks per node. Or one of the per-node settings workers, io-threads, "
        "loop-tasks and max-backlog-s.",
        show_default=False,
    ),
]

limit = typer.Typer(
    no_args_is_help=True, help="Show and change concurrency limits and rate limits while the cluster runs."
)


@limit.command("list")
@with_client
def list_limits(
    client: Client,
    tenant: Annotated[
        str, typer.Option(metavar="ID", help="Show this tenant's use, instead of that of recently active tenants.")
    ] = "",
    json_output: JsonOption = False,
) -> None:
    """List the active limits, pauses and purges, and recent changes.

    In Python, use `Client.limits`.
    """
    view = client.limits(with_tenants=True, tenant=tenant)
    if json_output:
        print_json(asdict(view))
        return
    in_force = [*view.numbers, *view.paused, *view.purged]  # `numbers` are the numeric limits
    print_table(
        _table("active", in_force, view.named) if in_force else Table(title="no active limits, pauses or purges")
    )
    if view.named:
        print_table(_named_table(view.named))
    if view.history:
        print_table(_table("recent changes", view.history[-HISTORY_SHOWN:], view.named))


@limit.command("set")
@with_client
def set_limit(
    client: Client,
    subject: SubjectArgument,
    value: Annotated[
        str, typer.Argument(help="The new limit: a whole number, or a duration for max-backlog-s.", show_default=False)
    ],
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Set a concurrency limit, rate limit or per-node setting. It applies until it is cleared.

    This is an operator's override; declare a lasting limit in code, as a `Limit`. limit:NAME replaces the declared
    value. The other subjects of a handler apply in addition to its `limits`, `max_running` and `max_rate`.

    In Python, use `Client.set_limit`.
    """
    number = _limit_value(subject, value)
    view = client.set_limit(subject, number, who=who)
    _warn_about_subject(client, view, subject, "value")
    is_cluster_wide = subject.startswith(("total:", "rate:", "tenant:", "limit:"))
    scope = "" if is_cluster_wide else " on every node"
    print_either(json_output, asdict(view), f"{subject} is set to {number}{rate_unit(subject, view.named)}{scope}")


@limit.command()
@with_client
def clear(
    client: Client,
    subject: Annotated[
        str,
        typer.Argument(
            metavar="SUBJECT",
            help="The limit to clear, as for `quorate limit set`. purge:handler:NAME removes the record of a purge.",
            show_default=False,
        ),
    ],
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Clear a limit, returning to the automatic value, the declared one or the node's own setting.

    In Python, use `Client.clear_limit`.
    """
    view = client.clear_limit(subject, who=who)
    print_either(json_output, asdict(view), f"the limit on {subject} is cleared")


@with_client
def pause(
    client: Client,
    subject: PausedArgument,
    duration: Annotated[
        str | None,
        typer.Option("--for", metavar="DURATION", help="For a named limit, resume after this time, such as 30s."),
    ] = None,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Pause a handler, lane, tenant or named limit.

    Running tasks finish. New tasks are still accepted, and wait until `quorate resume`.
    """
    view = client.pause(subject, for_s=None if duration is None else parse_duration(duration, "--for"), who=who)
    _warn_about_subject(client, view, subject, "pause")
    ends_ms = [each.until_ms for each in view.paused if each.subject == subject]
    if duration is not None and not ends_ms:
        print_either(json_output, asdict(view), f"the pause of {subject} has already ended")
        return
    end = local_time(ends_ms[0]) if ends_ms and ends_ms[0] else f"`quorate resume {subject}`"
    print_either(json_output, asdict(view), f"{subject} is paused: its tasks are kept until {end}")


@with_client
def resume(client: Client, subject: PausedArgument, who: WhoOption = None, json_output: JsonOption = False) -> None:
    """Resume a paused handler, lane, tenant or named limit."""
    view = client.resume(subject, who=who)
    print_either(json_output, asdict(view), f"{subject} is resumed")


@with_client
def purge(
    client: Client,
    subject: TasksArgument,
    yes: YesOption = False,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Cancel all tasks of a handler, lane or tenant that have not started.

    Tasks submitted afterward are not affected. A purge cannot be undone.
    """
    if not yes and not json_output:
        typer.confirm(f"Cancel all tasks of {subject} that have not started?", abort=True)
    count = "" if json_output else _queued_clause(client, subject)
    view = client.purge(subject, who=who)
    print_either(
        json_output, asdict(view), f"{subject} is purged: all of its tasks that had not started are cancelled{count}"
    )


def _queued_clause(client: Client, subject: str) -> str:
    queues = client.queues().queues
    return "".join(f" (about {one.waiting:,} were queued)" for one in queues if subject == f"handler:{one.handler}")


def _limit_value(subject: str, text: str) -> int:
    """Parse the value of a limit. Raises `Refused`."""
    try:
        number = round(parse_duration(text, subject)) if subject == "max-backlog-s" else int(text)
        if abs(number) < 2**63:
            return number
    except (ValueError, OverflowError):
        pass
    raise Refused(f"{subject} cannot be set to {text[:40]!r}: give a whole number")


def _warn_about_subject(client: Client, view: LimitsView, subject: str, change: str) -> None:
    """Warn if the subject names a handler or a limit that is not deployed. `change` is "value" or "pause"."""
    if handler := handler_in(subject, is_limit=change == "value"):
        warn_if_unknown(client, handler)
    if warning := named_limit_warning(subject, view.named, change):
        echo(warning, err=True)


def rate_unit(subject: str, named: Sequence[NamedLimitView]) -> str:
    """Return the unit to print after a subject's value, such as " tasks per hour", or "" if it is not a known rate."""
    if subject.startswith("rate:"):
        return " starts per minute"
    name = subject.partition("/")[0]
    matches = [_RATE_UNIT.search(each.description) for each in named if each.subject == name]
    # During a deployment, two versions of a handler can declare different periods.
    return " or".join(sorted({f" {match[1]}s per {match[2]}" for match in matches if match}))


def _table(title: str, changes: Sequence[ChangeView], named: Sequence[NamedLimitView]) -> Table:
    table = new_table("subject", "change", "changed by", "time", title=title)
    for change in changes:
        description = change.verb
        if change.value is not None:
            description += f" to {change.value}{rate_unit(change.subject, named)}"
        description += f" until {local_time(change.until_ms)}" if change.until_ms else ""
        table.add_row(change.subject, description, change.who, local_time(change.at_ms))
    return table


def _named_table(limits: Sequence[NamedLimitView]) -> Table:
    table = Table("subject", "limit", "used", "handlers", title="named limits")
    for each in limits:
        unit = rate_unit(each.subject, [each])
        uses = [f"{use.tenant}: {use.used:,} of {use.value:,}{unit}" for use in each.tenants[:TENANTS_SHOWN]]
        used = "\n".join(uses) if each.used is None else f"{each.used:,}"
        more = f"\nand {len(each.tenants) - TENANTS_SHOWN} more" if len(each.tenants) > TENANTS_SHOWN else ""
        table.add_row(each.subject, each.description, used + more, ", ".join(each.handlers))
    return table
