"""The systemd files of examples/deploy say what `quorate node` understands."""

from __future__ import annotations

import shutil
import subprocess
from dataclasses import fields
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate.cluster.cli.first_process import INIT_VARIABLE
from quorate.cluster.cli.main import app
from quorate.cluster.values.settings import NodeSettings, read_settings

FOLDER = Path(__file__).parents[4] / "examples" / "deploy"
KNOWN = {one.name for one in fields(NodeSettings) if "help" in one.metadata}
SWITCHES = {one.name for one in fields(NodeSettings) if one.default is False}


def test_the_settings_file_is_read_and_has_no_contradictions(tmp_path: Path) -> None:
    found = read_settings(FOLDER / "node.toml", KNOWN, SWITCHES)
    assert {name for name in found if "." not in name} <= KNOWN
    # It gets as far as the certificates, which are not there
    ended = CliRunner().invoke(app, ["node", "--config", str(FOLDER / "node.toml"), "--data-dir", str(tmp_path)])
    assert "cannot be read" in ended.output, ended.output


def test_a_worker_that_runs_out_of_memory_does_not_stop_its_node() -> None:
    assert "OOMPolicy=continue" in (FOLDER / "quorate.service").read_text().splitlines()
    assert "worker_memory_mb" in read_settings(FOLDER / "node.toml", KNOWN, SWITCHES)


def test_the_unit_lets_the_last_will_run() -> None:
    assert f"Environment={INIT_VARIABLE}=1" in (FOLDER / "quorate.service").read_text().splitlines()


def test_systemd_takes_the_unit(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd-analyze is not here")
    unit = tmp_path / "quorate.service"
    unit.write_text((FOLDER / "quorate.service").read_text().replace("/opt/quorate/bin/quorate", "/bin/true"))
    ended = subprocess.run(["systemd-analyze", "verify", str(unit)], capture_output=True, text=True, check=False)
    about_it = [line for line in ended.stderr.splitlines() if "quorate.service" in line]
    assert about_it == []
    command = ["systemd-analyze", "security", "--offline=true", "--threshold=25", str(unit)]  # an exposure of 2.5
    rated = subprocess.run(command, capture_output=True, text=True, check=False)
    assert rated.returncode == 0, rated.stdout + rated.stderr
