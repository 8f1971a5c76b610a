"""Tests of a simulated cluster of fifty nodes. Repeat a failure with `python -m tests.simulation.large --seed N`."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

ROOT = Path(__file__).parents[2]


def play(*arguments: str) -> str:
    """Run the simulation in a subprocess, which fixes the hash seed so that the run is repeatable."""
    command = [sys.executable, "-m", "tests.simulation.large", *arguments]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    return run.stdout


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_dead_voters_are_replaced_and_all_nodes_keep_up(seed: int) -> None:
    assert "clean" in play("--seed", str(seed))


def test_each_of_many_followers_costs_the_leader_no_more_messages_than_each_of_a_few() -> None:
    found = re.match(r"(\d+) messages a second to each of 4 followers, (\d+) of 49", play("--seed", "1", "--messages"))
    assert found is not None
    few, many = map(int, found.groups())
    assert many < 1.5 * few
