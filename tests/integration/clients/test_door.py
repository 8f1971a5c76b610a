"""Importing a name from `quorate.cluster` loads only the libraries that it needs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

LIBRARIES = {"confluent_kafka", "cryptography", "grpc", "psutil", "pyroaring", "pysyncobj", "rich"}


@pytest.mark.parametrize(
    ("wanted", "carried"),
    [
        ("cluster import TaskDead, NewTask", set()),
        ("cluster import Client, AsyncClient, TaskGroup", {"grpc"}),
        ("cluster import Node", LIBRARIES - {"grpc", "rich"}),
        ("cluster.cli.submitting import result, status, submit, wait", {"grpc"}),
    ],
)
def test_an_import_loads_only_the_required_libraries(wanted: str, carried: set[str]) -> None:
    program = f"import sys; from quorate.{wanted}; print(*sys.modules)"
    ended = subprocess.run(
        [sys.executable, "-c", program],
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert LIBRARIES & set(ended.stdout.split()) == carried
