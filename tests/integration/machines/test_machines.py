"""Three nodes with DNS names and TLS, each in a network namespace of its own, so that a machine can die or move."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.machines.machines import ISOLATED

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("scenario", ["the_leaders_machine_dies", "nodes_move_to_new_addresses"])
def test_callers_are_served(kafka_parts, tmp_path, scenario):
    if not (shutil.which("ip") and shutil.which("unshare")) or subprocess.run([*ISOLATED, "true"]).returncode:
        pytest.skip("network namespaces need root, `ip` and `unshare`")
    command = [*ISOLATED, sys.executable, "-m", "tests.integration.machines.scenarios", scenario, str(tmp_path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    logs = "".join(f"\n{log.name}:\n{log.read_text()[-2000:]}" for log in sorted(tmp_path.glob("*.log")))
    assert done.returncode == 0, done.stderr[-4000:] + logs
