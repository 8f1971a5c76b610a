"""Runs an application or a relay in its own process, which a test can kill at named points.

`python actor.py order URL API NUMBER` pauses before and after its commit. `python actor.py relay URL API` pauses at
each statement or commit that changes a row. At each point it prints ["at", point] and waits for ["go"].
"""

from __future__ import annotations

import json
import sqlite3
import sys
import threading
from typing import Any

import psycopg

from quorate.outbox import Outbox
from tests.integration.outbox.store import PatientClient, Store

STEPS = {"UPDATE quorate_outbox SET task_key": "key", "DELETE": "delete"}


def stop(point: str) -> None:
    sys.stdout.write(json.dumps(["at", point]) + "\n")
    sys.stdout.flush()
    sys.stdin.readline()


class Stops:
    """A connection mixin that pauses before a statement that changes a row, and before and after its commit."""

    step = ""

    def cursor(self, *args: Any, **kwargs: Any) -> Any:
        return StoppingCursor(self, super().cursor(*args, **kwargs))  # type: ignore[misc]

    def commit(self) -> None:
        step, self.step = self.step, ""
        if step:
            stop(f"{step} written")
        super().commit()  # type: ignore[misc]
        if step:
            stop(f"{step} committed")


class StoppingCursor:
    def __init__(self, connection: Stops, cursor: Any) -> None:
        self._connection, self._cursor = connection, cursor

    def __getattr__(self, name: str) -> Any:
        return getattr(self._cursor, name)

    def executemany(self, statement: str, values: Any) -> None:
        for beginning, step in STEPS.items():
            if statement.startswith(beginning):
                stop(f"{step} not written")
                self._connection.step = step
        self._cursor.executemany(statement, values)


class StoppingSqlite(Stops, sqlite3.Connection):
    pass


class StoppingPostgres(Stops, psycopg.Connection[Any]):
    pass


def order(store: Store, outbox: Outbox, number: str) -> None:
    connection = store.connect()
    store.order(connection, outbox, int(number))
    stop("order written")
    connection.commit()
    stop("order committed")


def relay(store: Store, outbox: Outbox) -> None:
    def connect() -> Any:
        if store.url.startswith("sqlite"):
            return sqlite3.connect(store.url.removeprefix("sqlite:///"), factory=StoppingSqlite)
        return StoppingPostgres.connect(store.url)

    with outbox.relay(connect):
        threading.Event().wait()


if __name__ == "__main__":
    role, url, api, *rest = sys.argv[1:]
    with PatientClient(api) as client:
        {"order": order, "relay": relay}[role](Store(url), Outbox(client), *rest)
