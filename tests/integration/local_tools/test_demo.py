"""`quorate demo` kills the leader and neither loses a task nor pays twice."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.slow
@pytest.mark.timeout(280)
def test_the_demo_kills_the_leader_and_loses_nothing(tmp_path: Path) -> None:
    command = [
        sys.executable,
        "-m",
        "quorate.cluster.cli.main",
        "demo",
        "--json",
        "--directory",
        str(tmp_path / "demo"),
    ]
    finished = subprocess.run(command, capture_output=True, text=True, timeout=260, check=False)

    assert finished.returncode == 0, finished.stderr[-4000:]
    report = json.loads(finished.stdout)
    assert report["lost"] == 0
    assert report["dead"] == 0
    assert report["submitted"] == report["executed"] == 420
    assert report["effects"] >= report["submitted"]
    assert report["effects"] - report["doubled_effects"] == report["submitted"]
    assert (report["payments"]["done"], report["payments"]["repeated"]) == (200, 0)
    assert report["checks"] > 0, "no payment was interrupted"
    assert report["seconds_without_leader"] > 0, "the leader was not killed"
