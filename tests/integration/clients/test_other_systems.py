"""On macOS and Windows, applications can import Quorate, run tests and submit. Nodes report that they need Linux."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.parametrize("system", ["darwin", "win32"])
def test_testing_and_submitting_work_without_linux(system: str, tmp_path: Path) -> None:
    ended = subprocess.run(
        [sys.executable, "-m", "tests.integration.clients.other_system", system, str(tmp_path)],
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert ended.returncode == 0, ended.stderr
    rest = (
        f"needs Linux, but this platform is {system}; "
        "you can still submit tasks with a client, and run them in tests with quorate.testing"
    )
    assert ended.stdout.splitlines() == [f"ExecutorError: an executor {rest}", f"SettingsError: a node {rest}"]
