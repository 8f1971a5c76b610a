"""The foreground commands stop on SIGTERM, wherever in their wait the signal arrives."""

import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from quorate.cluster.outbox.outbox_table import TABLE, OutboxTable
from tests.integration.nodes.test_node_start import words

pytestmark = pytest.mark.slow

# Runs a command. While a function of the file `sys.argv[1]` is in a call to `wait`, SIGTERM arrives before every line.
SIGNAL_AT_EVERY_LINE = """
import signal, sys
from quorate.cluster.cli.entry import main

def on_line(frame, event, argument):
    signal.raise_signal(signal.SIGTERM)
    return on_line

def on_call(frame, event, argument):
    if frame.f_globals.get("__name__") == "concurrent.futures._base":  # a worker is still starting
        return None
    return on_line if frame.f_code.co_name == "wait" and frame.f_back.f_code.co_filename.endswith(waiter) else None

waiter = sys.argv.pop(1)
sys.settrace(on_call)
main()
"""


def output_until_signal(waiter, *arguments):
    command = [sys.executable, "-c", SIGNAL_AT_EVERY_LINE, waiter, *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def test_a_node_stops(tmp_path, kafka, topic_prefix):
    options = words(tmp_path, kafka=kafka, prefix=topic_prefix)

    assert " serves " in output_until_signal("deployment/node.py", "node", *options)


def test_a_remote_worker_stops():
    options = ["--node", "127.0.0.1:1", "--handlers", "quorate.cluster.local.demo_handlers"]

    assert " has started" in output_until_signal("deployment/worker.py", "worker", *options)


def test_an_outbox_relay_stops(tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        connection.executescript(OutboxTable(TABLE).create)
    options = ["--api", "127.0.0.1:1", "--database", f"sqlite:///{tmp_path}/shop.db"]

    assert "relaying" in output_until_signal("outbox/relay.py", "outbox", "run", *options)
