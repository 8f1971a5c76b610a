"""`quorate doubt list|show|resolve|overtaken`: keys of which nobody can say whether their effect happened, the operator's word on them, and
keys whose effect may have happened twice."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated, Any

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import asks
from quorate.cluster.cli.dead import arguments, say_attempts
from quorate.cluster.cli.outcome import (
    EXIT_FAILED,
    JsonOption,
    KeysArgument,
    SomeKeysArgument,
    WhoOption,
    ending,
    moment,
)
from quorate.cluster.cli.terminal import echo, print_json, print_table
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import DoubtView

ERRORS_SHOWN = 5

doubt = typer.Typer(no_args_is_help=True, help="Show and decide about tasks whose effect is unknown.")


@doubt.command("list")
@asks
def list_doubts(
    client: Client,
    limit: Annotated[int, typer.Option(min=1, max=1_000_000, help="So many, by rising keys.")] = 100,
    json_output: JsonOption = False,
) -> None:
    """Show the keys in doubt and why their checks could not tell."""
    shown: list[DoubtView] = []
    count = 0
    for page in client.doubts():
        count = page.total
        shown += page.doubts[: limit - len(shown)]
        if len(shown) >= limit:
            break
    if json_output:
        print_json({"count": count, "doubts": [_described(one) for one in shown]})
        return
    table = Table(title=f"{len(shown)} of {count} keys in doubt" if count else "no key is in doubt")
    for column in ("key", "since", "attempt", "node", "session", "why"):
        table.add_column(column, no_wrap=column != "why")
    for one in shown:
        session = f"{one.session} ({'open' if one.session_open else 'closed'})"
        since = moment(one.since_ms) if one.since_ms else ""
        table.add_row(str(one.key), since, str(one.attempt), one.node, session, one.why)
    print_table(table)


@doubt.command("show")
@asks
def show_doubts(client: Client, keys: KeysArgument, json_output: JsonOption = False) -> None:
    """Show all that is known of keys in doubt: who ran them, what the check said, which task it is."""
    found = [one for page in client.doubts(keys, with_tasks=True) for one in page.doubts]
    if json_output:
        print_json([_described(one) for one in found])
    else:
        for one in found:
            _say(one)
    if missing := [str(key) for key in keys if key not in {one.key for one in found}]:
        raise ending(f"not in doubt: {', '.join(missing[:ERRORS_SHOWN])}", EXIT_FAILED)


@doubt.command("resolve")
@asks
def resolve_doubts(
    client: Client,
    keys: SomeKeysArgument = None,
    executed: Annotated[bool, typer.Option("--executed", help="The effect is there: never run again.")] = False,
    retry: Annotated[
        bool, typer.Option("--retry", help="The effect is not there: run it, without asking the check again.")
    ] = False,
    why: Annotated[
        str, typer.Option("--why", metavar="TEXT", help="Instead of KEYs: all with this text in their reason.")
    ] = "",
    who: WhoOption = None,
    json_output: JsonOption = False,
) -> None:
    """Decide about keys in doubt. Look at the world outside first: nobody checks this word."""
    if executed == retry:
        raise Refused("decide what? Give either --executed or --retry")
    if bool(keys) == bool(why):
        raise Refused("which keys in doubt? Give KEYs, or --why with a part of their reason")
    decision = "executed" if executed else "retry"
    chosen = list(dict.fromkeys(keys or ())) or [
        one.key for page in client.doubts() for one in page.doubts if why.casefold() in one.why.casefold()
    ]
    views = client.resolve_doubts(chosen, decision, who=who) if chosen else []
    failed = [view for view in views if view.error]
    if json_output:
        decided = [view.key for view in views if not view.error]
        print_json({"decision": decision, "keys": decided, "failed": [asdict(view) for view in failed]})
    else:
        said = "are executed" if executed else "may run again"
        echo(f"{len(views) - len(failed)} keys {said}")
        for view in failed[:ERRORS_SHOWN]:
            echo(view.error)
    if failed:
        raise ending(f"{len(failed)} keys were left as they are: {failed[0].error}", EXIT_FAILED)


@doubt.command("overtaken")
@asks
def list_overtaken(
    client: Client,
    limit: Annotated[int, typer.Option(min=1, max=1000, help="The newest so many.")] = 50,
    json_output: JsonOption = False,
) -> None:
    """Show possible double effects: runs that were marked when another session had their key already."""
    page = client.overtaken()
    shown = page.overtaken[:limit]
    if json_output:
        print_json({"count": page.total, "overtaken": [asdict(one) for one in shown]})
        return
    table = Table(
        title=f"{len(shown)} of {page.total} possible double effects" if page.total else "no possible double effect"
    )
    for column in ("key", "marked late", "by then had by", "at", "key is"):
        table.add_column(column, no_wrap=column != "by then had by")
    for one in shown:
        table.add_row(
            str(one.key),
            _run(one.attempt, one.session, one.node),
            _run(one.by_attempt, one.by_session, one.by_node) if one.by_attempt else "others",
            moment(one.at_ms) if one.at_ms else "",
            one.outcome or "open",
        )
    print_table(table)


def _run(attempt: int, session: int, node: str) -> str:
    """Whose session it was is known as long as it is open, or claims stand under it."""
    what = f"attempt {attempt}" if attempt else "a first run"
    whose = f"session {session}" if session else "a session that is forgotten"
    return f"{what} of {whose}" + (f" ({node})" if node else "")


def _described(one: DoubtView) -> dict[str, Any]:
    return asdict(one) | {"arguments": arguments(one.arguments)}


def _say(one: DoubtView) -> None:
    echo(f"{one.key} {one.handler} {one.kind}".rstrip())
    is_open = "which is open" if one.session_open else "which is closed"
    echo(f"  attempt {one.attempt} by session {one.session} of {one.node or 'a node that is gone'}, {is_open}")
    since = f" (in doubt since {moment(one.since_ms)})" if one.since_ms else ""
    echo(f"  the check: {one.why}{since}")
    if one.submitted_ms:
        echo(f"  submitted {moment(one.submitted_ms)}")
    if one.arguments is not None:
        echo(f"  arguments {arguments(one.arguments)}")
    say_attempts(one.attempts)
