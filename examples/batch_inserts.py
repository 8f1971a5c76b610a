"""Insert sensor readings into SQLite with one transaction for up to 500 tasks.

Run `python examples/batch_inserts.py` to try it with a standalone executor. For a cluster, set $READINGS_DB, start the
nodes with `--handlers examples.batch_inserts`, and submit tasks with `client.submit("record_reading", "hall", 21.5)`.
"""

import os
import sqlite3
import tempfile
from contextlib import closing

from quorate import Batch, Call, Executor, Retry, TaskFailed, handler

TABLE = "CREATE TABLE IF NOT EXISTS readings (task INTEGER PRIMARY KEY, sensor TEXT NOT NULL, celsius REAL NOT NULL)"
ABSOLUTE_ZERO = -273.15


def connect() -> sqlite3.Connection:
    return sqlite3.connect(os.environ["READINGS_DB"], timeout=30.0)


def row(key: int, sensor: str, celsius: float) -> tuple[int, str, float]:
    if celsius < ABSOLUTE_ZERO:
        raise ValueError(f"sensor {sensor!r} reported {celsius} degrees")
    return key, sensor, celsius


@handler(batch=Batch(size=500, wait_s=0.2), retry=Retry(never=(TypeError, ValueError)))
def record_reading(calls: list[Call]) -> list[Exception | None]:
    """Store a batch of readings. Each call is one task, and gets one result: `None`, or its exception."""
    rows = []
    results: list[Exception | None] = []
    for call in calls:
        try:
            rows.append(row(call.key, *call.args, **call.kwargs))
            results.append(None)
        except (TypeError, ValueError) as error:
            results.append(error)  # fails only this task
    with closing(connect()) as connection, connection:
        connection.execute(TABLE)
        # The task's key is the primary key, so a task that runs again inserts nothing.
        connection.executemany("INSERT OR IGNORE INTO readings VALUES (?, ?, ?)", rows)
    return results


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        os.environ["READINGS_DB"] = os.path.join(folder, "readings.db")
        with Executor() as executor:
            readings = [("hall", 20 + number / 1000) for number in range(2000)] + [("cellar", -300.0)]
            for future in [executor.submit(record_reading, *reading) for reading in readings]:
                try:
                    future.result()
                except TaskFailed as error:
                    print(f"rejected: {error}")
        with closing(connect()) as connection:
            print(f"stored {connection.execute('SELECT count(*) FROM readings').fetchone()[0]} readings")


if __name__ == "__main__":
    main()
