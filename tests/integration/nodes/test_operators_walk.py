"""Runs `operators_walk.py` with two network namespaces: one for the broker and nodes, one for the application."""

from __future__ import annotations

import os
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

# operators_walk.py fails by itself when a step takes too long.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

HOST, APPLICATION = "10.77.0.1", "10.77.0.2"  # visible only inside the namespaces
WALK = Path(__file__).with_name("operators_walk.py")


@pytest.fixture
def namespaces() -> Iterator[tuple[str, str]]:
    if shutil.which("ip") is None or os.geteuid() != 0:
        pytest.skip("network namespaces need root and iproute2")
    nodes, application = (f"q{secrets.token_hex(4)}" for _ in range(2))
    lines = [f"netns add {nodes}", f"netns add {application}"]
    lines.append(f"-n {nodes} link add veth0 type veth peer name veth0 netns {application}")
    for name, address in ((nodes, HOST), (application, APPLICATION)):
        lines += [
            f"-n {name} addr add {address}/24 dev veth0",
            f"-n {name} link set veth0 up",
            f"-n {name} link set lo up",
        ]
    try:
        for line in lines:
            subprocess.run(["ip", *line.split()], check=True)
        yield nodes, application
    finally:
        for name in (nodes, application):
            subprocess.run(["ip", "netns", "delete", name], check=False)


def test_rolling_restart_scenario_passes_in_network_namespaces(namespaces: tuple[str, str]) -> None:
    nodes, application = namespaces
    told = {**os.environ, "WALK_APPLICATION": application, "WALK_HOST": HOST}
    command = ["ip", "netns", "exec", nodes, sys.executable, "-m", "pytest", "-q", "-p", "no:xdist", str(WALK)]
    walked = subprocess.run(command, env=told, capture_output=True, text=True, check=False)
    assert walked.returncode == 0, walked.stdout + walked.stderr
    assert "1 passed" in walked.stdout
