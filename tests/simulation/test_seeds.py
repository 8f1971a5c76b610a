"""Runs the simulation with fixed seeds, and checks that it is deterministic.

Each run uses a subprocess with a fixed hash seed. Repeat a failure with `make simulate SEED=n`. Add `ARGS=--trace` to
see every step, or `ARGS=--shrink` to minimize the faults.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

ROOT = Path(__file__).parents[2]
SEEDS, SEEDS_PER_TEST = 24, 6  # `make explore` tries others


def simulate(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tests.simulation", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("start", range(0, SEEDS, SEEDS_PER_TEST))
def test_no_seed_violates_an_invariant(start: int) -> None:
    run = simulate("--start", str(start), "--seeds", str(SEEDS_PER_TEST), "--jobs", "1")
    assert run.returncode == 0, run.stdout + run.stderr
    assert f"{SEEDS_PER_TEST} seeds" in run.stdout


def test_the_same_seed_is_the_same_run_in_another_process() -> None:
    first, second = (re.search(r"digest (\S+),", simulate("--seed", "3").stdout) for _ in range(2))
    assert first is not None
    assert second is not None
    assert first[1] == second[1]


def test_a_mutant_is_detected() -> None:
    run = simulate("--mutant", "C2b", "--seeds", "20", "--jobs", "1", "--first")
    assert run.returncode == 1
    assert re.search(r"I[68] is broken", run.stdout)


@pytest.mark.parametrize("mutant", ["I18", "I18b"])
def test_a_fan_out_whose_parts_change_is_detected(mutant: str) -> None:
    run = simulate("--mutant", mutant, "--seeds", "20", "--jobs", "1", "--first")
    assert "I18 is broken" in run.stdout, run.stdout + run.stderr


def test_the_unmodified_library_fails() -> None:
    run = subprocess.run(
        [sys.executable, "-m", "tests.simulation.stock", "--seeds", "30", "--first"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert run.returncode == 1, run.stdout + run.stderr
    assert re.search(r"seed \d+: I\d+", run.stdout)
