"""`quorate node --check` reports what would make the real start fail."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.start_check import start_problems
from quorate.cluster.values.settings import NodeSettings


def problems(tmp_path: Path, **given: Any) -> list[str]:
    listen, kafka = free_addresses(2)
    given = {"handlers": ("quorate.cluster.local.demo_handlers",)} | given
    return start_problems(NodeSettings(listen=listen, kafka=kafka, data_dir=tmp_path / "data", **given).checked())


def reported(folder: Path, options: str, **environment: str) -> list[str]:
    """Return the problems that `quorate node --check` reports. There is at least one, because Kafka is not running."""
    listen, kafka = free_addresses(2)
    words = f"node --check --json --listen {listen} --kafka {kafka} --data-dir d {options}"
    command = [sys.executable, "-m", "quorate.cluster.cli.main", *words.split()]
    ended = subprocess.run(
        command, cwd=folder, env=os.environ | environment, capture_output=True, timeout=100, check=False
    )
    assert ended.returncode == 1
    return [one["sentence"] for one in json.loads(ended.stdout)["findings"] if one["is_wrong"]]


def test_the_command_reports_each_problem(tmp_path: Path) -> None:
    tokens, handlers, *_ = reported(tmp_path, "--handlers shopp --api-tokens tokens")
    assert "tokens cannot be read" in tokens
    assert "shopp" in handlers


def test_good_settings_have_no_problem_and_the_data_directory_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "plugins").mkdir()
    assert problems(tmp_path, plugins=tmp_path / "plugins", workers_listen="127.0.0.1:1") == []
    assert not (tmp_path / "data").exists()


FAILING_SETUP = """
import time
from quorate import handler
def load():
    time.sleep(0.5)
    raise OSError("no model")
@handler(concurrency=1, setup=load)
def embed(): pass
"""
HOOK_THAT_WORKS_ONCE = """
from quorate import handler, on_worker_start
@on_worker_start
def take_port(): open(__file__ + ".port", "x").close()
@handler
def order(): pass
@handler
async def notify(): pass
"""


@pytest.mark.parametrize(("code", "words"), [(FAILING_SETUP, "no model"), (HOOK_THAT_WORKS_ONCE, "FileExistsError")])
def test_workers_that_cannot_start_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: str, words: str
) -> None:
    (tmp_path / "unstartable.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    found = problems(tmp_path, handlers=("unstartable",))
    assert found
    assert all(words in problem for problem in found)


def test_a_missing_plugin_directory_or_worker_token_is_reported(tmp_path: Path) -> None:
    [plugins] = problems(tmp_path, plugins=tmp_path / "no-plugins")
    assert "no-plugins" in plugins
    [token] = problems(tmp_path, workers_listen="127.0.0.1:1", workers_token_file=tmp_path / "no-token")
    assert "no-token cannot be read" in token
