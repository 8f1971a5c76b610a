"""Replays every seed with which a simulation has failed. `make explore` prints the line to add for a new one.

A seed draws other faults once its generator changes, so a fix also needs a scripted scenario or a mutant.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

# The arguments of `python -m`, and the cause of the failure.
FAILED_SEEDS = {
    "tests.simulation --seed 371422411838": "the checker counted a commit in the wrong group of voters",
    "tests.simulation --seed 864164968459": "the checker did not know that an operator can let a claim run again",
    "tests.simulation --seed 896": "the checker counted the queue of a narrow link as time after the faults",
    "tests.dispatch --seed 633": "a task was charged with node deaths that it cannot have caused",
    "tests.dispatch --seed 4001743362": "two records of a task took turns on a busy node, which then could not lend it",
    "tests.dispatch --seed 2428335690": "the checker expected a restarted node to know at once which handlers are awaited",
    "tests.dispatch --seed 900162": "the checker gave the retry of a debounced task the tenant of its first submit",
    "tests.dispatch --seed 910453": "the checker expected a link from a duplicate that an operator had cancelled",
    "tests.dispatch --seed 910530": "the checker expected a task to seem fresh to a node whose clock was ahead",
    "tests.dispatch --seed 3198719958": "a worker moved before its host had reported the start of a cancelled task",
    "pytest -q tests/dispatch/test_seeds.py -k order_key --seed 240334588": "the checker gave a new node no time to learn",
    "pytest -q tests/dispatch/test_seeds.py -k two_scarce --seed 1888543219": "nodes reserved limits for a finished task",
    "pytest -q tests/dispatch/test_seeds.py -k two_scarce --seed 707000": "a copy of a finished task reserved limits",
    "pytest -q tests/dispatch/test_seeds.py -k order_key --seed 710000": "a handover waited for a damaged, lent record",
    "pytest -q tests/dispatch/test_seeds.py -k every_dependent --seed 806000": "a replaced task died in a cancelled job",
    "pytest -q tests/dispatch/test_seeds.py -k every_dependent --seed 2574691115": "the checker took a retry for fresh",
    "pytest -q tests/matrix/test_simulated.py -k exactly-once --seed 1678022454": "the checker ignored lost acknowledgments",
}


@pytest.mark.parametrize("arguments", FAILED_SEEDS)
def test_a_seed_that_once_failed_passes(arguments: str) -> None:
    command = [sys.executable, "-m", *arguments.split()]
    run = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
