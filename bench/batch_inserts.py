"""Measure row inserts into PostgreSQL with one task per row, batched and unbatched.

Usage: `python -m bench.batch_inserts [--json] [--quick] [--rows N]`

A temporary PostgreSQL server listens on loopback and flushes every commit to disk. Each measurement has a new table and
a new node with two workers. The clock runs from the first submit until all tasks are done.
"""

from __future__ import annotations

import contextlib
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import psycopg

from bench.handlers.batch_insert_handlers import DSN_VARIABLE, TABLE
from bench.harness.backlog import disk_and_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.running_cluster import running_cluster
from quorate.cluster.local.free_ports import free_ports
from tests.integration.checks.postgres_server import PostgresMissing, PostgresServer, binaries

UNITS = {"rows_per_s_unbatched": "1/s", "rows_per_s_batched": "1/s", "ratio_to_unbatched": "x", "rows_per_batch": ""}
WITHIN_S = 900.0  # timeout for all tasks of one measurement
NOTE = "x" * 50  # the text in each row

Values = defaultdict[str, list[float]]


@contextlib.contextmanager
def postgres(parent: Path) -> Iterator[str]:
    """Yield the connection string of a temporary server whose files are in a new directory in `parent`."""
    [port] = free_ports(1)
    server = PostgresServer(parent=parent, port=port, is_durable=True)
    try:
        server.start()
        yield server.dsn
    finally:
        server.remove()


def insert(handler: str, rows: int, directory: Path, kafka: str, dsn: str) -> tuple[float, int]:
    """Insert the rows with a handler. Return the seconds that it took and the number of transactions."""
    # The backlog limit is raised so that the node does not reject submits.
    environment = {DSN_VARIABLE: dsn, "QUORATE_MAX_BACKLOG_S": "1000000"}
    with (
        psycopg.connect(dsn, autocommit=True) as database,
        running_cluster(
            directory, ["bench.handlers.batch_insert_handlers"], kafka, nodes=1, environment=environment
        ) as running,
    ):
        database.execute("DROP TABLE IF EXISTS readings")
        database.execute(TABLE)
        began_s = time.monotonic()
        counts = running.client.submit_many(handler, ((number, NOTE) for number in range(rows))).wait(WITHIN_S)
        took_s = time.monotonic() - began_s
        # `xmin` is the ID of the transaction that inserted the row.
        [(stored, distinct, transactions)] = database.execute(
            "SELECT count(*), count(DISTINCT number), count(DISTINCT xmin::text) FROM readings"
        )
    if not counts.done == stored == distinct == rows:
        raise RuntimeError(
            f"{handler}: of {rows} tasks, {counts.done} are done, and the table has {stored} rows, {distinct} distinct"
        )
    return took_s, transactions


def measure(rows: int, directory: Path, kafka: str, dsn: str, values: Values) -> None:
    """Insert the rows unbatched and then batched, and append the results to `values`."""
    single_s, _ = insert("insert_row", rows, directory / "unbatched", kafka, dsn)
    batched_s, transactions = insert("insert_rows", rows, directory / "batched", kafka, dsn)
    values["rows_per_s_unbatched"].append(rows / single_s)
    values["rows_per_s_batched"].append(rows / batched_s)
    values["ratio_to_unbatched"].append(single_s / batched_s)
    values["rows_per_batch"].append(rows / transactions)


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--rows", type=int, default=100_000, help="rows to insert in each measurement")
    options = parser.parse_args()
    runs, values = 1 if options.quick else 3, Values(list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        try:
            # Only checks that PostgreSQL is installed.
            binaries()
        except PostgresMissing as error:
            skip_reason = str(error)
        if not skip_reason:
            with postgres(directory.parent) as dsn:
                for _ in range(runs):
                    measure(options.rows, directory, kafka, dsn, values)
    figures = {name: figure(values[name], unit, skip_reason=skip_reason) for name, unit in UNITS.items()}
    print_report("batch_inserts", runs, figures, as_json=options.json)


if __name__ == "__main__":
    main()
