"""Measure the latency from a commit to the start of its outbox task.

Usage: `python -m bench.outbox [--json] [--quick] [--database URL]`

One node runs with a relay in a thread of this process. Transactions with one task each commit at random times, so that
they sample the relay's whole polling interval. Then the relay's idle CPU use is measured, and finally its throughput on
a large batch.

An outbox is a table in which an application stores tasks in the same transaction as its data. A relay polls the table,
submits the tasks to the cluster, and deletes their rows.
"""

from __future__ import annotations

import random
import time
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from typing import Any

from bench.harness.backlog import disk_and_broker
from bench.harness.callers import percentile
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.running_cluster import FLOOD_HANDLERS, running_cluster
from bench.workloads.task_starts import first_starts
from quorate.cluster.outbox.database import connector
from quorate.outbox import Outbox

TABLE = "quorate_bench_outbox"
WARM_UP = 20
PAUSE_MAX_S = 0.15  # maximum pause between two transactions
POLL_INTERVAL_S = 0.01

Values = defaultdict[str, list[float]]


def measure(
    transactions: int, idle_s: float, batch_tasks: int, directory: Path, kafka: str, url: str, values: Values
) -> None:
    """Measure one run against the database at `url`, or against a new SQLite file if it is empty."""
    if not url:
        (directory / "outbox.db").touch()
        url = f"sqlite:///{directory}/outbox.db"
    connect = connector(url)
    with (
        running_cluster(directory / "cluster", FLOOD_HANDLERS, kafka, nodes=1) as running,
        closing(connect()) as connection,
    ):
        outbox = Outbox(running.client, table=TABLE)
        outbox.create_table(connection)
        connection.commit()
        with outbox.relay(connect):
            submit_one_by_one(outbox, connection, directory / "warm", WARM_UP)
            latencies_s, submit_times_s = submit_one_by_one(outbox, connection, directory / "measured", transactions)
            # Measure the CPU use of the idle relay.
            before_s = time.process_time()
            time.sleep(idle_s)
            values["idle_cpu_percent"].append((time.process_time() - before_s) / idle_s * 100)
            # Measure how fast the relay empties the table.
            outbox.submit_many(
                connection, "note_start", [(number, str(directory / "many")) for number in range(batch_tasks)]
            )
            connection.commit()
            began_s = time.monotonic()
            while connection.execute(f"SELECT count(*) FROM {TABLE}").fetchone()[0]:
                connection.rollback()  # end the transaction that the query opened
                time.sleep(POLL_INTERVAL_S)
            values["relayed_per_s"].append(batch_tasks / (time.monotonic() - began_s))
        for percent in (50, 99):
            values[f"commit_to_start_p{percent}_ms"].append(percentile(latencies_s, percent) * 1000)
            values[f"submit_p{percent}_ms"].append(percentile(submit_times_s, percent) * 1000)
        connection.execute(f"DROP TABLE {TABLE}")
        connection.commit()


def submit_one_by_one(outbox: Outbox, connection: Any, file: Path, count: int) -> tuple[list[float], list[float]]:
    """Submit and commit `count` tasks, one at a time. Their handler, `note_start`, records its start time in `file`.

    Return the sorted latencies from commit to task start, and the sorted durations of the submit calls.
    """
    committed_s: dict[int, float] = {}
    submit_times_s: list[float] = []
    for _ in range(count):
        time.sleep(random.uniform(0, PAUSE_MAX_S))
        called_ns = time.monotonic_ns()
        outbox.submit(connection, "note_start", called_ns, str(file))
        submit_times_s.append((time.monotonic_ns() - called_ns) / 1e9)
        connection.commit()
        committed_s[called_ns] = time.monotonic()
    started_s = first_starts(file, count)
    return sorted(started_s[called_ns] - at_s for called_ns, at_s in committed_s.items()), sorted(submit_times_s)


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--database", default="", help="sqlite:///... or postgresql://... (default: a new SQLite file)")
    options = parser.parse_args()
    runs, transactions, idle_s, batch_tasks = (1, 100, 3.0, 10_000) if options.quick else (3, 300, 10.0, 50_000)
    values = Values(list)
    with disk_and_broker(options.directory) as (directory, kafka, skip_reason):
        for run in range(0 if skip_reason else runs):
            run_directory = directory / f"own-{run}"
            run_directory.mkdir()
            measure(transactions, idle_s, batch_tasks, run_directory, kafka, options.database, values)
    names = [f"{what}_p{percent}_ms" for what in ("commit_to_start", "submit") for percent in (50, 99)]
    units = dict.fromkeys(names, "ms") | {"idle_cpu_percent": "%", "relayed_per_s": "1/s"}
    figures = {name: figure(values[name], unit, skip_reason=skip_reason) for name, unit in units.items()}
    print_report("outbox", runs, figures, as_json=options.json)


if __name__ == "__main__":
    main()
