"""Runs the scheduler simulation with fixed seeds, and with each mutant.

Repeat a failure with `python -m tests.lanes --seed n --trace`.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.lanes.mutants import MUTANTS
from tests.lanes.run import play_seed

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

ROOT = Path(__file__).parents[2]
SEEDS = 90  # about eight per workload shape; `make explore` tries others

# mutant -> seeds that detect it
DETECTED_BY = {
    "no reserve": (0, 1, 2),
    "no re-badging": (1, 0, 9),
    "overruns teach nothing": (10, 21, 32, 43),
    "no spares": (9, 31, 42, 53, 8),
    "spares stay": (10, 73),
    "no ageing": (4, 15, 26, 37, 48, 13),
    "long work only when nothing short waits": (87, 98),
    "returned tasks are forgotten": (9, 20, 31),
    "no limits": (7, 18),
    "lane limits do not hold": (34, 40, 51, 62, 73),
    "blocked for ever": (6, 17),
    "memory is not guarded": (5, 16),
    "no hard time-outs": (18, 16, 7, 29),
    "unknown is not bounded": (8, 19),
    "unknown waits for known": (0, 1),
    "sent behind anything": (8, 9, 19),
    "labels move no queue": (0, 1),
    "niced runners idle": (0, 1, 2),
    "the silent are awaited": (47, 3, 14, 25, 36, 58),
    "nothing is recalled": (9, 20),
    "dead runners are not replaced": (3, 14),
}


def simulate(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tests.lanes", "--jobs", "1", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_no_workload_violates_an_invariant() -> None:
    run = simulate("--seeds", str(SEEDS))
    assert run.returncode == 0, run.stdout + run.stderr
    assert f"{SEEDS} seeds" in run.stdout
    looked_at = dict(re.findall(r"(L\d+) (\d+)", run.stdout.split("checks:")[1]))
    assert len(looked_at) == 14, f"an invariant was never checked: {looked_at}"


@pytest.mark.parametrize("mutant", sorted(MUTANTS))
def test_a_mutant_is_detected(mutant: str) -> None:
    whys = (play_seed(seed, mutant=mutant).why for seed in DETECTED_BY[mutant])
    assert any(whys), f"{mutant}: no judge complains in seeds {DETECTED_BY[mutant]}"


def test_a_seed_is_deterministic() -> None:
    for seed in (2, 6, 9):
        traces: list[list[str]] = [[], []]
        for lines in traces:
            play_seed(seed, trace=lines.append)
        assert traces[0] == traces[1]
