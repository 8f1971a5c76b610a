"""When all nodes fail simultaneously, no more is lost than docs/develop/consensus.md allows.

Repeat a failure with `python -m tests.simulation.power --how HOW --seed N`.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulation.power import MUTANTS

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

ROOT = Path(__file__).parents[2]
SEEDS = 6


def play(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the simulation in a subprocess, which fixes the hash seed so that the run is repeatable."""
    command = [sys.executable, "-m", "tests.simulation.power", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def gone(how: str) -> int:
    run = play("--how", how, "--seeds", str(SEEDS))
    assert run.returncode == 0, run.stdout + run.stderr
    found = re.search(r"(\d+) committed entries gone", run.stdout)
    assert found is not None
    return int(found[1])


def test_with_sync_interval_a_total_power_cut_loses_only_recent_marks() -> None:
    assert gone("power-interval") > 0, "nothing was lost, so nothing was tested"


def test_with_sync_interval_killing_all_nodes_loses_nothing() -> None:
    assert gone("kill-interval") == 0


def test_with_sync_always_a_total_power_cut_loses_nothing() -> None:
    assert gone("power-always") == 0


@pytest.mark.parametrize("mutant", MUTANTS)
def test_a_mutant_is_detected(mutant: str) -> None:
    run = play("--seeds", "60", "--mutant", mutant)
    assert run.returncode == 1, run.stdout + run.stderr
    assert "Missing" in run.stdout
