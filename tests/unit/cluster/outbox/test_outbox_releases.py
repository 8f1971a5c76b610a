"""The outbox opens a table of format 2, the first that has one, and shares a table with the previous release."""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from quorate import handler, testing
from quorate.outbox import Outbox
from tests.chaos.upgrades.versioned_node import unpack_release

PRELUDE = """
import os, sqlite3, quorate
from quorate import Client, handler, testing
from quorate.outbox import Outbox
assert quorate.__file__.startswith(os.getcwd())
handler(name="ship_across_releases")(lambda order: None)
client = testing.MemoryClient()
outbox, connection = Outbox(client), sqlite3.connect("shop.db")
"""
WRITE = """
outbox.create_table(connection)
outbox.options(priority="high", unique="one").submit(connection, "ship_across_releases", 1)
connection.execute("UPDATE quorate_outbox SET task_key = NULL")  # keys are valid only in one cluster
connection.commit()
"""
RELAY = """
outbox.relay(lambda: sqlite3.connect("shop.db")).run_once()
print([task.args[0] for task in client.submitted])
"""


@handler(name="ship_across_releases")
def ship(order: int) -> None: ...


def run_released(folder: Path, program: str) -> str:
    command, environment = [sys.executable, "-c", PRELUDE + program], os.environ | {"PYTHONPATH": str(folder)}
    return subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=100)


def test_a_row_of_format_2_is_submitted(tmp_path: Path) -> None:
    unpack_release("0.2", tmp_path)
    run_released(tmp_path, WRITE)
    client = testing.MemoryClient()
    outbox = Outbox(client)
    relay = outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db"))
    relay.run_once()
    assert [(task.args, task.options["priority"]) for task in client.submitted] == [((1,), "high")]


def test_the_old_relay_submits_a_row_that_asks_for_a_check_of_its_option_keywords(tmp_path: Path) -> None:
    unpack_release("0.7", tmp_path)
    outbox = Outbox(testing.MemoryClient())
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        outbox.create_table(connection)
        outbox.submit(connection, "ship_across_releases", 1, kind="parcel")
        connection.execute("UPDATE quorate_outbox SET task_key = NULL")  # keys are valid only in one cluster
        connection.commit()
    assert run_released(tmp_path, RELAY) == "[1]\n"
