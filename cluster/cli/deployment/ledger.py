"""`quorate ledger`: backs up and inspects a ledger, and restores it after a quorum of disks is lost.

The ledger records the members, which keys have been issued and executed, and the unique values in use. The tasks
themselves are in Kafka. These commands work on a ledger's files, which `save` can also fetch from a running node.
"""

from __future__ import annotations

import os
import re
import time
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorate.cluster.cli.deployment.topics import KafkaConfigOption, PrefixOption
from quorate.cluster.cli.outcome import (
    ApiOption,
    DirOption,
    JsonOption,
    YesOption,
    addresses_for,
    local_time,
    reporting_errors,
    seconds,
)
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.values.configuration.kafka_properties import kafka_access, properties_of_environment
from quorate.cluster.values.errors import SettingsError
from quorate.consensus.errors import ConsensusError

if TYPE_CHECKING:
    from quorate.consensus import StoredLedger

SOURCE_HELP = (
    "A node's --data-dir, a file written by `quorate ledger save`, or a directory of such backups (the newest is used)."
)
# In a directory of backups, each is named by the UTC time at which it was saved. Other files are ignored.
BACKUP_NAME = re.compile(r"\d{8}T\d{6}Z\.ledger")
DataDirOption = Annotated[Path, typer.Option(help="The node's --data-dir.")]

ledger = typer.Typer(no_args_is_help=True, help="Back up, inspect and restore a node's ledger.")


@ledger.command()
def save(
    file: Annotated[
        Path, typer.Argument(help="The backup file to write or replace, or an existing directory for a dated file.")
    ],
    data_dir: Annotated[
        Path | None, typer.Option(help="Read this --data-dir of a node. Default: fetch the ledger through the API.")
    ] = None,
    keep: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="After saving into a directory, delete all but the N newest backups."),
    ] = None,
    api: ApiOption = None,
    directory: DirOption = None,
    json_output: JsonOption = False,
) -> None:
    """Back up the ledger to a file, through the API or from a node's data directory. The nodes can keep running."""
    from quorate.cluster.cli.deployment.ledger_download import download_ledger

    with reporting_errors():
        if data_dir is not None and (api or directory):
            raise SettingsError(f"--data-dir and {'--api' if api else '--dir'} were both given: use one")
        is_dated = os.path.isdir(file)
        if keep is not None and not is_dated:
            raise SettingsError(f"--keep needs a directory of backups, but {file} is not an existing directory")
        stored = download_ledger(addresses_for(api, directory)) if data_dir is None else _read(data_dir)
        target = _new_backup(file) if is_dated else file
        try:
            stored.save(target)
        except OSError as error:
            raise SettingsError(f"{target} cannot be written: {error.strerror}") from None
        if keep is not None:
            _prune(target, keep)
        _print_ledger(stored, target, json_output=json_output)


@ledger.command()
def show(source: Annotated[Path, typer.Argument(help=SOURCE_HELP)], json_output: JsonOption = False) -> None:
    """Show a ledger's members, last entry and task counts."""
    with reporting_errors():
        source = _newest_backup(source)
        _print_ledger(_read(source), source, json_output=json_output)


@ledger.command()
def restore(
    data_dir: DataDirOption,
    listen: Annotated[str, typer.Option(metavar="HOST:PORT", help="The node's --listen address.")],
    source: Annotated[Path | None, typer.Argument(help=f"{SOURCE_HELP} Default: the ledger in --data-dir.")] = None,
    kafka: Annotated[
        str,
        typer.Option(
            help="Comma-separated HOST:PORT addresses of the Kafka brokers. If given, first lists the tasks that will run.",
            envvar="QUORATE_KAFKA",
        ),
    ] = "",
    kafka_config: KafkaConfigOption = None,
    prefix: PrefixOption = "quorate",
    is_confirmed: YesOption = False,
) -> None:
    """Restore a ledger as a single-node cluster, after a quorum of the nodes' disks is permanently lost.

    Use the surviving ledger with the highest entry number. Never restart the other nodes with their old data: they
    must join with empty data directories.
    """
    from quorate.cluster.kafka.queries.open_records import uncompleted_tasks
    from quorate.cluster.node.recovery.identity import forget_identity
    from quorate.cluster.node.recovery.markers import mark_restored

    with reporting_errors():
        target = data_dir / "ledger"
        source = data_dir if source is None else _newest_backup(source)
        stored = _read(source)
        _print_ledger(stored, source, json_output=False)
        if kafka or kafka_config:
            access = kafka_access(kafka, kafka_config, properties_of_environment(os.environ))
            _print_pending_tasks(uncompleted_tasks(access, prefix, stored.is_executed))
        if not is_confirmed:
            typer.confirm(f"Restore this ledger with {listen} as the only member?", abort=True)
        forget_identity(stored)  # the takeover makes the restored node issue only keys above the key ceiling
        try:
            moved = stored.begin_anew(target, listen, first_key=stored.high_water)
            mark_restored(data_dir)
        except (ConsensusError, OSError) as error:
            raise SettingsError(f"{target} was not restored: {error}") from None
    echo(f"{target} is ready{f'; the previous ledger was moved to {moved}' if moved else ''}")
    echo(
        f"next: start {listen} as usual, start the other nodes with empty data directories and --join, then "
        "add each with `quorate member add`"
    )
    if listen not in (stored.node, *stored.members):
        echo(f"{listen} was not a voter before: if the node exits with a --take-over-topics token, start it with that")


def _new_backup(directory: Path) -> Path:
    """Return the path for a backup that is saved now."""
    return directory / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}.ledger"


def _backups_in(directory: Path) -> list[Path]:
    """Return the backups, newest first. Raises `SettingsError`."""
    try:
        return sorted((path for path in directory.iterdir() if BACKUP_NAME.fullmatch(path.name)), reverse=True)
    except OSError as error:
        raise SettingsError(f"{directory} cannot be read: {error.strerror}") from None


def _prune(saved: Path, keep: int) -> None:
    """Leave `keep` backups: `saved`, even if its clock was behind, and the newest others. Raises `SettingsError`."""
    others = [path for path in _backups_in(saved.parent) if path != saved]
    for path in others[keep - 1 :]:
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise SettingsError(f"{saved} was saved, but {path} cannot be deleted: {error.strerror}") from None


def _newest_backup(source: Path) -> Path:
    """Return the newest file of a directory of backups, and any other source unchanged. Raises `SettingsError`."""
    from quorate.consensus import is_ledger_file

    if not os.path.isdir(source) or os.path.isdir(source / "ledger"):
        return source
    if backups := _backups_in(source):
        return backups[0]
    if not any(map(is_ledger_file, os.listdir(source))):
        raise SettingsError(f"{source} contains neither a ledger nor a backup named YYYYMMDDTHHMMSSZ.ledger")
    return source


def _read(path: Path) -> StoredLedger:
    """Load the ledger from a node's data directory, a ledger directory or a backup file. Raises `SettingsError`."""
    from quorate.cluster.node.all_tables import new_tables
    from quorate.consensus import StoredLedger

    subdirectory = path / "ledger"
    try:
        return StoredLedger(subdirectory if subdirectory.is_dir() else path, new_tables())
    except ConsensusError as error:
        raise SettingsError(str(error)) from None


def _print_ledger(stored: StoredLedger, path: Path, *, json_output: bool) -> None:
    numbers = {
        "entry": stored.index,
        "executed": stored.executed_count,
        "keys_given_out_below": stored.high_water,
        "unique_values": stored.bindings_count,
    }
    if json_output:
        names = {"cluster": stored.cluster, "node": stored.node, "members": stored.members, "time_ms": stored.time_ms}
        print_json({**names, **numbers, "path": str(path)})
        return
    age = seconds(max(0.0, time.time() - stored.time_ms / 1000))
    echo(f"ledger of {stored.node}, members {', '.join(stored.members)}, in {path}")
    echo(f"last entry {stored.index:,}, written {local_time(stored.time_ms)} ({age} ago)")
    echo(
        f"{numbers['executed']:,} tasks executed, all issued keys below {numbers['keys_given_out_below']:,}, "
        f"{numbers['unique_values']:,} unique values"
    )


def _print_pending_tasks(tasks: Counter[str]) -> None:
    if not tasks:
        echo("no task will run: this ledger records every task in Kafka as executed")
        return
    echo(
        f"{tasks.total():,} tasks in Kafka are not recorded as executed in this ledger, and will run unless Kafka has their outcome:"
    )
    for handler, count in tasks.most_common():
        echo(f"  {count:>9,}  {handler}")
    echo(
        "at-least-once tasks that ran after the last entry will run again; exactly-once tasks are checked first, and "
        "at-most-once tasks that are already due are dead-lettered as abandoned"
    )
