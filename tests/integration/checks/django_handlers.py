"""Plain handlers that query PostgreSQL through Django. $DJANGO_TEST_SOCKET is the directory of the server's socket."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, transaction

from quorate import handler, on_worker_start

settings.configure(
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": "postgres",
            "USER": "quorate",
            "HOST": os.environ["DJANGO_TEST_SOCKET"],
            "CONN_MAX_AGE": None,
            "OPTIONS": {"application_name": os.environ["DJANGO_TEST_NAME"]},
        }
    }
)


def _query(sql: str = "SELECT 1") -> object:
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()[0]


@on_worker_start
def warm_up() -> None:
    _query()


@handler(threads=True, guarantee="exactly-once", check=lambda sql: bool(_query(sql)))
def query(sql: str) -> object:
    return _query(sql)


@handler
async def async_query(sql: str) -> object:
    return await sync_to_async(_query)(sql)


@handler
def leaves_a_transaction_open() -> None:
    transaction.atomic().__enter__()


@handler
async def keeps_its_session(folder: str) -> bool:
    before = await sync_to_async(_query)("SELECT pg_backend_pid()")
    await asyncio.to_thread(Path(folder, "started").touch)
    while not await asyncio.to_thread(Path(folder, "go").exists):
        await asyncio.sleep(0.01)
    return before == await sync_to_async(_query)("SELECT pg_backend_pid()")
