"""`quorate chaos`: faults on a cluster of its own while it works, and the proof that each promise was kept (shell)."""

from __future__ import annotations

import json as json_text
import secrets
import shutil
import signal
import sqlite3
import tempfile
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorate.cluster.cli.module_path import look_here_too
from quorate.cluster.cli.outcome import ending, one_sentence
from quorate.cluster.cli.terminal import echo
from quorate.cluster.local.dev_broker import BrokerError
from quorate.cluster.values.errors import QuorateError, Refused, SettingsError
from quorate.executor import Guarantee

if TYPE_CHECKING:
    from quorate.cluster.chaos.run import Order

EXIT_BROKEN = 1
EXIT_NOT_RUN = 2
SEEDS = 1_000_000  # short enough to be typed again


class Acks(StrEnum):
    ONE = "1"
    ALL = "all"


def chaos(
    minutes: Annotated[float, typer.Option(min=0.1, max=1440, help="How long faults go on.")] = 2.0,
    seed: Annotated[int | None, typer.Option(min=0, help="The same seed, the same faults. Default: by chance.")] = None,
    nodes: Annotated[int, typer.Option(min=1, max=9, help="How many nodes.")] = 3,
    brokers: Annotated[int, typer.Option(min=1, max=5, help="How many Kafka brokers: 1, or 3 and more.")] = 1,
    faults: Annotated[
        str, typer.Option(metavar="WORDS", help="Only faults with one of these words in their names: pause,disk.")
    ] = "",
    acks: Annotated[
        Acks | None, typer.Option(help="When a submit counts as stored, as for `quorate node`. Default: 1.")
    ] = None,
    config: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The TOML file of your nodes: these behave as it says.")
    ] = None,
    handlers: Annotated[
        str,
        typer.Option(
            metavar="MODULE", help="A module of yours: its handler is submitted too, with a number as its argument."
        ),
    ] = "",
    task: Annotated[str, typer.Option(metavar="NAME", help="Which handler of that module, if it has several.")] = "",
    witness: Annotated[
        str,
        typer.Option(
            metavar="PLACE",
            help="Where your handler's effects are seen: a file or URL with the number of a submit a line, or DATABASE#TABLE.COLUMN.",
        ),
    ] = "",
    database: Annotated[
        str,
        typer.Option(
            metavar="URL",
            help="postgresql://..: a server of yours that keeps the accounts for the run. Default: a file.",
        ),
    ] = "",
    keep: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Leave the whole story here. Default: only of a broken run.")
    ] = None,
    log: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Add what came out to this file, as a line of JSON.")
    ] = None,
    summary: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Print what the runs in such a file come to, and run nothing.")
    ] = None,
    plan: Annotated[bool, typer.Option("--plan", help="Print the faults and run nothing.")] = False,
    json: Annotated[bool, typer.Option("--json", help="Print the verdict as JSON.")] = False,
) -> None:
    """Kill, pause and cut off the parts of a cluster of its own while it works, and judge what it promised."""
    # Here: what nodes need is not there on the systems of all who submit
    from quorate.cluster.chaos.folder import write_story
    from quorate.cluster.chaos.run import Order, run_chaos
    from quorate.cluster.chaos.run_log import add_run, read_runs, require_writable, summary_of
    from quorate.cluster.chaos.verdict import Verdict

    if summary is not None:
        with one_sentence():
            echo(summary_of(read_runs(summary)))
        return
    order = Order(
        seed=secrets.randbelow(SEEDS) if seed is None else seed,
        length_s=60 * minutes,
        nodes=nodes,
        module=handlers,
        task=task,
        witness=witness,
        database=database,
        brokers=brokers,
        config=config,
        only=tuple(word.strip().lower() for word in faults.split(",") if word.strip()),
    )
    with one_sentence():
        order.kinds()
    if plan:
        _print_plan(order, json)
        return
    with one_sentence():
        if log is not None:
            require_writable(log)
        order = _completed(order, acks)
        folder = _folder(keep)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # of a cancelled CI job: the cluster must end too
    echo(f"seed {order.seed}; everything is in {folder}", err=True)
    try:
        verdict = Verdict(order=order, history=run_chaos(order, folder, lambda line: echo(line, err=True)))
        page = write_story(folder, verdict)
        if log is not None:
            add_run(log, verdict)
    except (KeyboardInterrupt, Refused) as error:  # nothing in the folder would say more
        if keep is None:
            shutil.rmtree(folder, ignore_errors=True)
        raise ending(str(error) or "stopped by you", EXIT_NOT_RUN) from None
    except (QuorateError, BrokerError, OSError, sqlite3.Error) as error:
        raise ending(f"it could not be run: {error}", EXIT_NOT_RUN) from None
    echo(json_text.dumps(verdict.as_json()) if json else verdict.as_text())
    if verdict.is_kept:  # else topics and ledgers are evidence
        shutil.rmtree(folder / "cluster" if keep else folder, ignore_errors=True)
    if keep or not verdict.is_kept:
        echo(f"what happened: {page}", err=True)
    raise typer.Exit(0 if verdict.is_kept else EXIT_BROKEN)


def _completed(order: Order, acks: Acks | None) -> Order:
    """With what the user's file of settings and module say. Raises `SettingsError`."""
    from quorate.cluster.chaos.own_parts import own_handler, own_settings

    if order.brokers == 2:
        raise SettingsError("--brokers 2 would keep no record when one dies: give 1, or 3 and more")
    if order.task and not order.module:
        raise SettingsError("--handlers and --task go together: the module, and the name of a handler in it")
    if order.witness and not order.module:
        raise SettingsError("--witness tells of the effects of your own handler: name its module by --handlers")
    settings, left_out = own_settings(order.config) if order.config else (order.settings, [])
    if left_out:
        echo(f"not taken from {order.config}, as the run has a cluster of its own: {', '.join(left_out)}", err=True)
    order = replace(order, settings=replace(settings, acks=acks.value) if acks else settings)
    if not order.module:
        return order
    look_here_too()
    handler = own_handler(order.module, order.task)
    return replace(order, task=handler.name, guarantee=handler.guarantee or Guarantee(settings.guarantee))


def _folder(keep: Path | None) -> Path:
    """Empty. Raises `SettingsError`."""
    if keep is None:
        return Path(tempfile.mkdtemp(prefix="quorate-chaos-"))
    folder = keep.resolve()
    try:
        folder.mkdir(parents=True, exist_ok=True)
        is_new = not any(folder.iterdir())
    except OSError as error:
        raise SettingsError(f"--keep {keep} cannot be used: {error.strerror}") from None
    if not is_new:
        raise SettingsError(f"--keep {keep} is not empty: name a new folder")
    return folder


def _print_plan(order: Order, as_json: bool) -> None:
    names = [f"node{place + 1}" for place in range(order.nodes)]
    planned = [
        {
            "at_s": one.at_s,
            "kind": one.kind,
            "lasts_s": one.lasts_s,
            "nodes": [names[place] for place in one.places],
            "maintenance": one.maintenance,
        }
        for one in order.plan()
    ]
    if as_json:
        echo(json_text.dumps({"seed": order.seed, "faults": planned}))
        return
    echo(f"seed {order.seed}")
    for one in order.plan():
        hit = ", ".join(names[place] for place in one.places)
        meanwhile = f"  while {one.maintenance}" if one.maintenance else ""
        echo(f"{one.at_s:7.1f} s  {one.kind:<38} for {one.lasts_s:4.1f} s  {hit}{meanwhile}")
