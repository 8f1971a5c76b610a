"""`quorate limit`, `pause`, `resume`, `purge`: what operators change while it runs, on all nodes; who and when is recorded."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.known_handlers import warn_if_unknown
from quorate.cluster.cli.outcome import JsonOption, WhoOption, YesOption, moment
from quorate.cluster.cli.terminal import echo, print_json, print_table
from quorate.cluster.client.client import Client
from quorate.cluster.values.durations import parse_duration
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import ChangeView, LimitsView

HISTORY_SHOWN = 20
WorkArgument = Annotated[str, typer.Argument(metavar="handler:NAME|lane:NAME", show_default=False)]
SubjectArgument = Annotated[
    str,
    typer.Argument(
        metavar="SUBJECT",
        help="total:NAME (tasks of a handler at once in the whole cluster), tenant:NAME (the same for each `tenant=` of them), "
        "rate:NAME (that start a minute there), handler:NAME or "
        "lane:NAME (tasks at once on each node), workers, io-threads, loop-tasks, max-backlog-s.",
        show_default=False,
    ),
]

limit = typer.Typer(no_args_is_help=True, help="Show and change limits, on all nodes at once.")


@limit.command("list")
@asks
def list_limits(client: Client, json_output: JsonOption = False) -> None:
    """Show what is in force, and the newest changes."""
    view = client.limits()
    if json_output:
        print_json(asdict(view))
        return
    in_force = [*view.numbers, *view.paused, *view.purged]
    print_table(_table("in force", in_force) if in_force else Table(title="nothing is limited, paused or purged"))
    if view.history:
        print_table(_table("newest changes", view.history[-HISTORY_SHOWN:]))


@limit.command("set")
@asks
def set_limit(
    client: Client,
    subject: SubjectArgument,
    value: Annotated[
        str, typer.Argument(help="The new limit: a whole number, or a duration for max-backlog-s.", show_default=False)
    ],
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Set a limit, until it is cleared."""
    number = _limit_value(subject, value)
    view = client.set_limit(subject, number, who=who)
    _warn_if_unknown(client, subject)
    _say(
        view,
        f"{subject} is {number}" + ("" if subject.startswith(("total:", "rate:", "tenant:")) else " on every node"),
        json_output,
    )


@limit.command()
@asks
def clear(
    client: Client,
    subject: Annotated[
        str,
        typer.Argument(metavar="SUBJECT", help="As for set; purge:handler:NAME forgets a purge.", show_default=False),
    ],
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Clear a limit: from now on it is as measured, or as the node was started."""
    view = client.clear_limit(subject, who=who)
    _say(view, f"{subject} is not limited any more", json_output)


@asks
def pause(client: Client, subject: WorkArgument, who: WhoOption = None, json_output: JsonOption = False) -> None:
    """Start nothing more of a handler or lane. What runs may end; tasks are still taken and kept."""
    view = client.pause(subject, who=who)
    _warn_if_unknown(client, subject)
    _say(view, f"{subject} is paused: its tasks are kept until `quorate resume {subject}`", json_output)


@asks
def resume(client: Client, subject: WorkArgument, who: WhoOption = None, json_output: JsonOption = False) -> None:
    """Run again what was paused."""
    view = client.resume(subject, who=who)
    _say(view, f"{subject} runs again", json_output)


@asks
def purge(
    client: Client,
    subject: WorkArgument,
    yes: YesOption = False,
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Cancel all tasks of a handler or lane that were submitted until now and have not started. They cannot be brought back."""
    if not yes and not json_output:
        typer.confirm(f"Cancel all tasks of {subject} that have not started?", abort=True)
    view = client.purge(subject, who=who)
    _say(view, f"what was submitted of {subject} until now and did not start is cancelled", json_output)


def _limit_value(subject: str, text: str) -> int:
    """Raises `Refused`."""
    try:
        number = round(parse_duration(text, subject)) if subject == "max-backlog-s" else int(text)
        if abs(number) < 2**63:
            return number
    except (ValueError, OverflowError):
        pass
    raise Refused(f"{subject} cannot be set to {text[:40]!r}: give a whole number")


def _warn_if_unknown(client: Client, subject: str) -> None:
    kind, _, name = subject.partition(":")
    if kind in ("handler", "total", "rate", "tenant"):
        warn_if_unknown(client, name)


def _say(view: LimitsView, sentence: str, json_output: bool) -> None:
    if json_output:
        print_json(asdict(view))
    else:
        echo(sentence)


def _table(title: str, changes: Sequence[ChangeView]) -> Table:
    table = Table(title=title)
    for column in ("subject", "what", "who", "when"):
        table.add_column(column, no_wrap=True)
    for one in changes:
        what = one.verb if one.value is None else f"{one.verb} to {one.value}"
        table.add_row(one.subject, what, one.who, moment(one.at_ms))
    return table
