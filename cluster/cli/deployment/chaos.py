"""`quorate chaos`: injects faults into a temporary cluster under load, and checks the invariants.

This module handles the options, the working directory and the exit status. `quorate.cluster.chaos.run` performs the
run.
"""

from __future__ import annotations

import json as json_text  # `json` is the name of the command's option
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

from quorate.cluster.cli.module_path import add_cwd_to_path
from quorate.cluster.cli.outcome import error_exit, reporting_errors
from quorate.cluster.cli.terminal import echo, print_either
from quorate.cluster.local.dev_broker import BrokerError
from quorate.cluster.values.errors import QuorateError, Refused, SettingsError
from quorate.executor import Guarantee

if TYPE_CHECKING:
    from quorate.cluster.chaos.run import RunConfig

EXIT_VIOLATION = 1
EXIT_NOT_RUN = 2
SEEDS = 1_000_000  # random seeds are below this, so that they are short enough to retype


class Acks(StrEnum):
    ONE = "1"
    ALL = "all"


def chaos(
    minutes: Annotated[float, typer.Option(min=0.1, max=1440, help="How long to inject faults, in minutes.")] = 2.0,
    seed: Annotated[
        int | None, typer.Option(min=0, help="Random seed. The same seed gives the same faults. Default: random.")
    ] = None,
    nodes: Annotated[int, typer.Option(min=1, max=9, help="Number of nodes.")] = 3,
    brokers: Annotated[int, typer.Option(min=1, max=5, help="Number of Kafka brokers: 1, or at least 3.")] = 1,
    faults: Annotated[
        str,
        typer.Option(
            metavar="WORDS",
            help="Inject only faults whose names contain one of these comma-separated words, such as pause,disk.",
        ),
    ] = "",
    acks: Annotated[
        Acks | None,
        typer.Option(help="Kafka acknowledgments required for a submit, as in `quorate node`. Default: all."),
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Your nodes' TOML config file. Its behavior settings are used; its addresses, directories and "
            "secrets are not.",
        ),
    ] = None,
    handlers: Annotated[
        str,
        typer.Option(
            metavar="MODULE",
            help="A module with a handler of your own to include in the workload. Each task gets a number as its argument.",
        ),
    ] = "",
    task: Annotated[
        str, typer.Option(metavar="NAME", help="Name of the handler to use, if the module declares several.")
    ] = "",
    witness: Annotated[
        str,
        typer.Option(
            metavar="LOCATION",
            help="Where to observe your handler's effects: a file or URL that lists one task number per line, or "
            "DATABASE#TABLE.COLUMN.",
        ),
    ] = "",
    database: Annotated[
        str,
        typer.Option(
            metavar="URL",
            help="PostgreSQL URL (postgresql://...) for the workload's account tables. Default: an SQLite file.",
        ),
    ] = "",
    keep: Annotated[
        Path | None,
        typer.Option(
            metavar="DIR",
            help="Keep the logs and the report in this directory. Default: keep them only if an invariant is violated.",
        ),
    ] = None,
    log: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Append the result to this file as one line of JSON.")
    ] = None,
    summary: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Summarize the runs recorded in a --log file, and exit.")
    ] = None,
    plan: Annotated[bool, typer.Option("--plan", help="Print the planned faults, and exit.")] = False,
    json: Annotated[bool, typer.Option("--json", help="Print the result as JSON.")] = False,
) -> None:
    """Test the delivery guarantees by injecting faults into a temporary cluster.

    Kills, pauses and disconnects nodes and brokers under load, then checks the invariants. Exits with status 1 if
    an invariant was violated, or 2 if the test could not run.
    """
    # Imported late, because a machine that only submits tasks may lack the node's dependencies.
    from quorate.cluster.chaos.report_files import write_report
    from quorate.cluster.chaos.result import RunResult
    from quorate.cluster.chaos.run import RunConfig, run_chaos
    from quorate.cluster.chaos.run_log import add_run, read_runs, require_writable, summary_of

    if summary is not None:
        with reporting_errors():
            echo(summary_of(read_runs(summary)))
        return
    run_config = RunConfig(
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
    with reporting_errors():
        run_config.kinds()  # validates --faults
    if plan:
        _print_plan(run_config, json)
        return
    with reporting_errors():
        if log is not None:
            require_writable(log)
        run_config = _with_user_options(run_config, acks)
        folder = _folder(keep)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # a cancelled CI job must stop the cluster too
    echo(f"seed {run_config.seed}; working directory {folder}", err=True)
    try:
        result = RunResult(
            run_config=run_config, history=run_chaos(run_config, folder, lambda line: echo(line, err=True))
        )
        page = write_report(folder, result)
        if log is not None:
            add_run(log, result)
    except (KeyboardInterrupt, Refused) as error:  # the run's files are of no use in diagnosing these
        if keep is None:
            shutil.rmtree(folder, ignore_errors=True)
        raise error_exit(str(error) or "interrupted", EXIT_NOT_RUN) from None
    except (QuorateError, BrokerError, OSError, sqlite3.Error) as error:
        raise error_exit(f"the chaos test could not run: {error}", EXIT_NOT_RUN) from None
    echo(json_text.dumps(result.as_json()) if json else result.as_text())
    if result.has_passed:  # after a violation, the Kafka and Raft data are kept as evidence
        shutil.rmtree(folder / "cluster" if keep else folder, ignore_errors=True)
    if keep or not result.has_passed:
        echo(f"report: {page}", err=True)
    raise typer.Exit(0 if result.has_passed else EXIT_VIOLATION)


def _with_user_options(run_config: RunConfig, acks: Acks | None) -> RunConfig:
    """Validate the options, and add the user's config file and handler to `run_config`. Raises `SettingsError`."""
    from quorate.cluster.chaos.user_config import load_user_handler, load_user_settings

    if run_config.brokers == 2:
        raise SettingsError("--brokers 2 cannot tolerate the loss of a broker: give 1, or at least 3")
    if run_config.task and not run_config.module:
        raise SettingsError("--task needs --handlers: give the module that declares the handler")
    if run_config.witness and not run_config.module:
        raise SettingsError("--witness needs --handlers: give the module with the handler whose effects it shows")
    settings, ignored = load_user_settings(run_config.config) if run_config.config else (run_config.settings, [])
    if ignored:
        echo(f"ignored in {run_config.config}, because the test uses its own cluster: {', '.join(ignored)}", err=True)
    run_config = replace(run_config, settings=replace(settings, acks=acks.value) if acks else settings)
    if not run_config.module:
        return run_config
    add_cwd_to_path()
    handler = load_user_handler(run_config.module, run_config.task)
    return replace(run_config, task=handler.name, guarantee=handler.guarantee or Guarantee(settings.guarantee))


def _folder(keep: Path | None) -> Path:
    """Return an empty directory for the run. Raises `SettingsError`."""
    if keep is None:
        return Path(tempfile.mkdtemp(prefix="quorate-chaos-"))
    folder = keep.resolve()
    try:
        folder.mkdir(parents=True, exist_ok=True)
        is_new = not any(folder.iterdir())
    except OSError as error:
        raise SettingsError(f"--keep {keep} cannot be used: {error.strerror}") from None
    if not is_new:
        raise SettingsError(f"--keep {keep} is not empty: give a new directory")
    return folder


def _print_plan(run_config: RunConfig, as_json: bool) -> None:
    """Print the planned faults. A fault's `places` are the indexes of the nodes that it targets."""
    names = [f"node{index + 1}" for index in range(run_config.nodes)]
    planned, lines = [], [f"seed {run_config.seed}"]
    for fault in run_config.plan():
        nodes = [names[index] for index in fault.places]
        timing = {"at_s": fault.at_s, "kind": fault.kind, "lasts_s": fault.lasts_s}
        planned.append(timing | {"nodes": nodes, "maintenance": fault.maintenance})
        meanwhile = f"  while {fault.maintenance}" if fault.maintenance else ""
        lines.append(f"{fault.at_s:7.1f} s  {fault.kind:<38} for {fault.lasts_s:4.1f} s  {', '.join(nodes)}{meanwhile}")
    print_either(as_json, {"seed": run_config.seed, "faults": planned}, "\n".join(lines))
