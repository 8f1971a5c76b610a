"""The pytest plugin provides its fixtures without configuration, and imports nothing until they are used."""

from __future__ import annotations

import socket
import subprocess
import sys
from pathlib import Path

SHOP = """
from quorate import Client, handler

client = Client("ADDRESS")
sent = []

@handler
def send_mail(to):
    sent.append(to)

def place_order(customer):
    client.submit(send_mail, customer)
"""
TESTS = """
import shop

def test_an_order_is_confirmed(quorate_client):
    shop.place_order("ann")
    assert [str(task) for task in quorate_client.submitted] == ["send_mail('ann')"]
    assert not quorate_client.run_all().dead
    assert shop.sent == ["ann"]

def test_each_test_has_a_cluster_of_its_own(quorate_client, quorate_async_client):
    assert quorate_client.submitted == []
    quorate_client.at_once = True
    shop.place_order("bob")
    assert shop.sent[-1] == "bob"
    assert quorate_async_client.submitted == quorate_client.submitted
"""
WITHOUT = """
import sys

def test_it_brings_nothing_that_was_not_asked_for():
    assert [name for name in sys.modules if name.startswith(("grpc", "quorate."))] == ["quorate.pytest_plugin"]
"""


def run_pytest(folder: Path, *words: str) -> str:
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "no:cacheprovider", *words],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=60,
    )
    return ended.stdout + ended.stderr


def test_a_program_is_tested_without_a_cluster_and_without_configuration(tmp_path: Path) -> None:
    with socket.socket() as nobody:  # has a port, and accepts no connection
        nobody.bind(("127.0.0.1", 0))
        (tmp_path / "shop.py").write_text(SHOP.replace("ADDRESS", f"127.0.0.1:{nobody.getsockname()[1]}"))
        (tmp_path / "test_shop.py").write_text(TESTS)
        assert "2 passed" in run_pytest(tmp_path)


def test_the_plugin_imports_nothing_else_and_can_be_disabled(tmp_path: Path) -> None:
    (tmp_path / "test_other.py").write_text(WITHOUT)
    assert "1 passed" in run_pytest(tmp_path)
    assert "1 failed" in run_pytest(tmp_path, "-p", "no:quorate")
