"""The files of examples/deploy say what `quorate node` understands."""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import fields
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml
from typer.testing import CliRunner

from quorate.cluster.cli.first_process import INIT_VARIABLE
from quorate.cluster.cli.main import app
from quorate.cluster.values.settings import NodeSettings, read_settings
from quorate.executor.scheduling.capacity.pressure import MEMORY_SHARE_MAX

pytestmark = pytest.mark.unit

FOLDER = Path(__file__).parents[4] / "examples" / "deploy"
KNOWN = {one.name for one in fields(NodeSettings) if "help" in one.metadata}
SWITCHES = {one.name for one in fields(NodeSettings) if one.default is False}


def test_the_settings_file_is_read_and_has_no_contradictions(tmp_path: Path) -> None:
    found = read_settings(FOLDER / "node.toml", KNOWN, SWITCHES)
    assert {name for name in found if "." not in name} <= KNOWN
    # It gets as far as the certificates, which are not there
    ended = CliRunner().invoke(app, ["node", "--config", str(FOLDER / "node.toml"), "--data-dir", str(tmp_path)])
    assert "cannot be read" in ended.output, ended.output


def test_kubernetes_gives_options_that_there_are() -> None:
    text = (FOLDER / "kubernetes.yaml").read_text()
    assert {name.removeprefix("--").replace("-", "_") for name in options()} <= KNOWN
    grace, patience = (int(re.findall(pattern, text)[0]) for pattern in (r"--grace-s=(\d+)", r"PeriodSeconds: (\d+)"))
    assert patience >= grace + 15


def test_kubernetes_takes_each_object() -> None:
    assert objects().keys() == {"Service", "PodDisruptionBudget", "StatefulSet"}
    for each in yaml.safe_load_all((FOLDER / "kubernetes.yaml").read_text()):
        kubernetes_validate.validate(each, "1.34", strict=True)


def objects() -> dict[str, Any]:
    return {each["kind"]: each["spec"] for each in yaml.safe_load_all((FOLDER / "kubernetes.yaml").read_text())}


def options() -> dict[str, str]:
    [container] = objects()["StatefulSet"]["template"]["spec"]["containers"]
    return {name: value for name, _, value in (word.partition("=") for word in container["args"])}


def test_the_pod_can_write_to_its_volume_and_shares_no_machine_with_another_voter() -> None:
    template = objects()["StatefulSet"]["template"]
    [user] = re.findall(r"^USER (\d+)$", (FOLDER / "Dockerfile").read_text(), re.MULTILINE)
    security = template["spec"]["securityContext"]
    assert security["fsGroup"] == security["runAsUser"] == int(user)
    [apart] = template["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    budget = objects()["PodDisruptionBudget"]
    assert apart["labelSelector"] == budget["selector"] == {"matchLabels": template["metadata"]["labels"]}


def test_the_service_has_every_port_of_the_node() -> None:
    used = {int(options()[name].rpartition(":")[2]) for name in ("--listen", "--api", "--submit-port", "--probes")}
    assert {one["port"] for one in objects()["Service"]["ports"]} == used


def test_a_worker_that_runs_out_of_memory_does_not_stop_its_node() -> None:
    [container] = objects()["StatefulSet"]["template"]["spec"]["containers"]
    limit_bytes = int(container["resources"]["limits"]["memory"].removesuffix("Gi")) << 30
    assert int(options()["--worker-memory-mb"]) * 1_000_000 <= (1 - MEMORY_SHARE_MAX) * limit_bytes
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
