"""Tries new seeds of the simulations and new examples of the property tests for a given time.

Half of the time goes to the properties, and the simulations share the other half equally. A simulation or a file of
properties that has failed is not tried again. The exit status is 1 if any has failed.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from tests.simulation.power import MODES

ROOT = Path(__file__).parents[1]
SEEDS_END = 1 << 32
TRIAL_S_MAX = 900.0
LINES_SHOWN = 150
NO_TESTS = 5  # pytest's exit status


@dataclass(frozen=True)
class Simulation:
    """`name` has the arguments of `python -m`. A process plays `seeds` seeds."""

    name: str
    seeds: int = 1
    passing = (0,)

    def arguments(self, seed: int) -> str:
        if self.seeds == 1:
            return f"{self.name} --seed {seed}"
        return f"{self.name} --start {seed} --seeds {self.seeds} --jobs 1 --first"

    def advice(self, seed: int, output: str) -> str:
        found = re.search(r"^seed (\d+)\b.*FAILED", output, re.MULTILINE)
        replay = f"{self.name} --seed {found[1]}" if found else self.arguments(seed)
        return (
            f"Replay: .venv/bin/python -m {replay}\n"
            f'Pin: add "{replay}": "CAUSE" to FAILED_SEEDS in tests/test_failed_seeds.py'
        )


@dataclass(frozen=True)
class Properties:
    """`name` is a test file. Hypothesis chooses the seeds, because `--hypothesis-seed` would not store a failure."""

    name: str
    passing = (0, NO_TESTS)

    def arguments(self, seed: int) -> str:
        return f"pytest -q -x --tb=short --timeout={TRIAL_S_MAX:g} {self.name}"

    def advice(self, seed: int, output: str) -> str:
        return (
            f"Replay: HYPOTHESIS_PROFILE=explore .venv/bin/python -m pytest {self.name}\n"
            "Pin: add the example above to its test with `@example`, or copy a state machine's steps into a new test"
        )


Target = Simulation | Properties

SIMULATIONS = (
    Simulation("tests.simulation", seeds=5),
    Simulation("tests.simulation.large"),
    *(Simulation(f"tests.simulation.power --how {how}") for how in MODES),
    Simulation("tests.lanes", seeds=11),
    Simulation("tests.dispatch", seeds=10),
    Simulation("pytest -q tests/dispatch/test_seeds.py"),
    Simulation("pytest -q tests/lanes/test_rolling.py"),
    Simulation("pytest -q tests/matrix/test_simulated.py"),
)


class Trial(NamedTuple):
    target: Target
    seconds: float
    failure: str


def property_files() -> list[Properties]:
    files = (
        path for path in (ROOT / "tests").rglob("test_*.py") if re.search(r"(?m)^from hypothesis\b", path.read_text())
    )
    return [Properties(str(path.relative_to(ROOT))) for path in sorted(files)]


def run_trial(target: Target, seed: int) -> Trial:
    command, began_s = [sys.executable, "-m", *target.arguments(seed).split()], time.monotonic()
    variables = os.environ | {"HYPOTHESIS_PROFILE": "explore", "PYTHONHASHSEED": "0"}
    try:
        run = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, timeout=TRIAL_S_MAX)
        output, has_passed = run.stdout + run.stderr, run.returncode in target.passing
    except subprocess.TimeoutExpired:
        output, has_passed = f"The run did not end within {TRIAL_S_MAX:g} s.", False
    failure = [f"== FAILED: {target.name}", *output.splitlines()[-LINES_SHOWN:], target.advice(seed, output)]
    return Trial(target, time.monotonic() - began_s, "" if has_passed else "\n".join(failure))


def next_target(idle: Sequence[Target], spent_s: Counter[Target]) -> Target:
    """Return the target that has had the least time, of the kind that has had the least time."""
    by_kind = {kind: sum(s for one, s in spent_s.items() if type(one) is kind) for kind in (Simulation, Properties)}
    return min(idle, key=lambda one: (by_kind[type(one)], spent_s[one]))


def explore(targets: Sequence[Target], seconds: float, jobs: int) -> int:
    """Start trials for `seconds`, let the last ones finish, print a summary, and return the exit status."""
    idle, end_s = random.sample(targets, len(targets)), time.monotonic() + seconds
    spent_s, runs, failed = Counter[Target](), Counter[Target](), list[str]()
    running: set[Future[Trial]] = set()
    with ThreadPoolExecutor(jobs) as pool:
        while True:
            while idle and len(running) < jobs and time.monotonic() < end_s:
                idle.remove(target := next_target(idle, spent_s))
                running.add(pool.submit(run_trial, target, random.randrange(SEEDS_END)))
            if not running:
                break
            ended, running = wait(running, return_when=FIRST_COMPLETED)
            for trial in (future.result() for future in ended):
                spent_s[trial.target] += trial.seconds
                runs[trial.target] += 1
                if trial.failure:
                    failed.append(trial.target.name)
                    print(trial.failure, flush=True)
                else:
                    idle.append(trial.target)
    for target in targets:
        if isinstance(target, Simulation):
            print(f"{target.name}: {runs[target] * target.seeds} seeds")
    files = [runs[target] for target in targets if isinstance(target, Properties)]
    print(f"properties: {sum(files)} runs, of {sum(map(bool, files))} of {len(files)} files")
    print(f"failed: {', '.join(failed) or 'none'}")
    return 1 if failed else 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.explore", description=__doc__)
    parser.add_argument("--minutes", type=float, default=2.0)
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--only", default="", help="try only the simulations and files whose name contains this text")
    options = parser.parse_args()
    targets = [target for target in (*SIMULATIONS, *property_files()) if options.only in target.name]
    if not targets:
        parser.error(f"no simulation or file of properties has {options.only!r} in its name")
    return explore(targets, 60 * options.minutes, options.jobs)


if __name__ == "__main__":
    sys.exit(main())
