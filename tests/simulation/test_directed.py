"""Each scenario in `directed.py` passes, and fails with the mutant that disables its fix."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
BREAKS = {  # scenario -> the invariant that its mutant violates
    "A1": "I3",
    "A2": "I5",
    "A3": "I5",
    "A4": "I4",
    "A5": "I4",
    "A6": "I17",
    "A7": "I14",
    "A7b": "I14",
    "A7c": "I14",
    "A7d": "I14",
    "A7e": "I16",
    "A8": "I1",
    "B2": "I15",
    "B6": "I15",
    "B10": "I3",
    "B10b": "I3",
    "C3": "I6",
    "C6": "I8",
    "E1": "I16",
    "G1": "I19",
    "G1b": "I3",
    "G2": "I19",
    "G3": "I17",
    "G4": "I19",
    "G4b": "I19",
    "I20": "I20",
    "I20b": "I20",
    "I20c": "I20",
}


def play(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the simulation in a subprocess, which fixes the hash seed and contains the mutant."""
    command = [sys.executable, "-m", "tests.simulation", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("scenario", BREAKS)
def test_the_scenario_passes(scenario: str) -> None:
    run = play("--case", scenario)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.parametrize(("scenario", "invariant"), BREAKS.items())
def test_the_scenario_fails_with_its_mutant(scenario: str, invariant: str) -> None:
    run = play("--case", scenario, "--mutant", scenario)
    assert run.returncode == 1, run.stderr
    broken = re.search(r"(\S+) is broken", run.stdout)
    assert broken is not None, run.stdout + run.stderr
    assert broken[1] == invariant
