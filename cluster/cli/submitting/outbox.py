"""`quorate outbox`: runs the outbox relay, and manages the tasks that the cluster refused.

A task that the cluster refuses stays in the outbox table with its error. The commands select rows by their outbox ID,
which differs from the task's key.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing, contextmanager
from dataclasses import asdict
from typing import Annotated, Any

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.task_text import decoded_arguments
from quorate.cluster.cli.log_setup import LogOption, log_to_stderr
from quorate.cluster.cli.outcome import JsonOption, local_time, reporting_errors
from quorate.cluster.cli.tables import Columns, print_table, table_of
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.outbox.database import connector, database_of, describe_error
from quorate.cluster.outbox.outbox import Outbox
from quorate.cluster.outbox.outbox_table import TABLE, OutboxRow, OutboxTable
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.executor.internal_api import LogForm

DatabaseOption = Annotated[
    str,
    typer.Option(
        "--database",
        metavar="URL",
        envvar="DATABASE_URL",
        help="URL of the application's database, such as sqlite:///shop.db or postgresql://user@host/shop.",
    ),
]
TableOption = Annotated[
    str, typer.Option("--table", metavar="NAME", help="Name of the outbox table, as in `Outbox(client, table=...)`.")
]
IdsArgument = Annotated[
    list[str] | None,
    typer.Argument(metavar="ID", help="Outbox IDs, as shown by `quorate outbox list`.", show_default=False),
]
AllOption = Annotated[bool, typer.Option("--all", help="Select all refused tasks.")]

outbox = typer.Typer(no_args_is_help=True, help="Relay and manage tasks in a transactional outbox table.")


@outbox.command()
@with_client
def run(client: Client, database: DatabaseOption, table: TableOption = TABLE, log: LogOption = LogForm.TEXT) -> None:
    """Run the relay, which submits committed outbox rows, until SIGTERM or Ctrl-C.

    It is safe to run several relays on the same table.

    In Python, use `Outbox.relay`.
    """
    relay = Outbox(client, table=table).relay(connector(database))
    log_to_stderr(log)
    echo(f"relaying tasks from {table}")
    relay.run()


@outbox.command("list")
@with_client
def list_refused(
    client: Client, database: DatabaseOption, table: TableOption = TABLE, json_output: JsonOption = False
) -> None:
    """List the oldest 1,000 outbox tasks that the cluster refused.

    In Python, use `Outbox.refused`.
    """
    with _connected(database, table) as connection:
        found = Outbox(client, table=table).refused(connection)
    if json_output:
        print_json([asdict(row) | {"arguments": decoded_arguments(row.arguments)} for row in found])
        return
    columns: Columns[OutboxRow] = {
        "id": lambda row: row.id,
        "key": lambda row: row.task_key or "",
        "handler": lambda row: row.handler,
        "submitted": lambda row: local_time(row.submitted_ms),
        "next try": lambda row: "manual retry only" if row.try_ms is None else local_time(row.try_ms),
        "error": lambda row: row.error,
    }
    print_table(table_of(found, columns, "error", title=f"{len(found) or 'no'} refused tasks"))


@outbox.command()
@with_client
def retry(
    client: Client,
    database: DatabaseOption,
    ids: IdsArgument = None,
    select_all: AllOption = False,
    table: TableOption = TABLE,
) -> None:
    """Have the relay submit refused tasks again."""
    with _connected(database, table) as connection:
        selected = _selected_ids(connection, table, ids, select_all)
        Outbox(client, table=table).retry(connection, selected)
        connection.commit()
    echo(f"{counted(len(selected), 'task')} will be resubmitted")


@outbox.command()
@with_client
def discard(
    client: Client,
    database: DatabaseOption,
    ids: IdsArgument = None,
    select_all: AllOption = False,
    table: TableOption = TABLE,
) -> None:
    """Delete refused tasks from the outbox without running them."""
    with _connected(database, table) as connection:
        selected = _selected_ids(connection, table, ids, select_all)
        Outbox(client, table=table).discard(connection, selected)
        connection.commit()
    echo(f"{counted(len(selected), 'task')} discarded")


@outbox.command()
def sql(table: TableOption = TABLE) -> None:
    """Print the SQL statement that creates the outbox table, for use in a migration.

    In Python, use `Outbox.table_sql`.
    """
    with reporting_errors():
        echo(f"{OutboxTable(table).create};")


def _selected_ids(connection: Any, table: str, ids: list[str] | None, select_all: bool) -> list[str]:
    """Return the selected IDs. Raises `Refused` for an unknown ID, so that a typo is not reported as a success."""
    if not ids and not select_all:
        raise Refused("no tasks selected: give IDs from `quorate outbox list`, or --all")
    refused = [row_id for (row_id,) in database_of(connection).execute(OutboxTable(table).select_refused_ids, {})]
    if missing := sorted(set(ids or ()) - set(refused)):
        raise Refused(f"no refused task has the ID {missing[0][:40]!r}: see `quorate outbox list`")
    return ids or refused


@contextmanager
def _connected(database: str, table: str) -> Generator[Any, None, None]:
    """Yield a connection to the database, and turn the driver's errors into `Unavailable`."""
    connect = connector(database)
    try:
        with closing(connect()) as connection:
            yield connection
    except Exception as error:
        if not any(base.__name__ == "Error" for base in type(error).__mro__):  # base class of driver errors (PEP 249)
            raise
        raise Unavailable(f"database error: {describe_error(error, table)}") from None
