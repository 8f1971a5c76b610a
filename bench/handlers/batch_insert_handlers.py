"""The handlers of `bench.batch_inserts`. Each worker process keeps one connection, and each call is one transaction."""

from __future__ import annotations

import os
from functools import cache

import psycopg

from quorate import Batch, Call, Context, handler

DSN_VARIABLE = "QUORATE_BENCH_DSN"
TABLE = "CREATE TABLE readings (task bigint PRIMARY KEY, number integer NOT NULL, note text NOT NULL)"


@cache
def connection() -> psycopg.Connection:
    return psycopg.connect(os.environ[DSN_VARIABLE], autocommit=True)


@handler
def insert_row(number: int, note: str, context: Context) -> None:
    """Insert one row. The task's unique ID, `context.key`, is the primary key, so a repeated run adds nothing."""
    connection().execute("INSERT INTO readings VALUES (%s, %s, %s) ON CONFLICT DO NOTHING", (context.key, number, note))


@handler(batch=Batch(size=500, wait_s=0.2))
def insert_rows(calls: list[Call]) -> None:
    """Insert one row per task in a single statement, passing each column as an array."""
    columns = [list(column) for column in zip(*((call.key, *call.args) for call in calls), strict=True)]
    connection().execute(
        "INSERT INTO readings SELECT * FROM unnest(%s::bigint[], %s::integer[], %s::text[]) ON CONFLICT DO NOTHING",
        columns,
    )
