"""The command line that all simulations share: run one seed with a trace, or many in parallel with a summary."""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from multiprocessing import get_context
from typing import Protocol, TypeVar

PROGRESS_EVERY_S = 10.0


class SeedResult(Protocol):
    @property
    def seed(self) -> int: ...
    @property
    def clean(self) -> bool: ...
    @property
    def cpu_s(self) -> float: ...


Result = TypeVar("Result", bound=SeedResult)


def fix_hash_seed() -> None:
    """Start this program again with a fixed hash seed, on which the order of sets, and so a run, depends."""
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | {"PYTHONHASHSEED": "0"})


def seed_options(module: str, description: str | None, mutants: Iterable[str]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"python -m {module}", description=description)
    parser.add_argument("--seed", type=int, help="one seed")
    parser.add_argument("--seeds", type=int, default=0, help="number of seeds")
    parser.add_argument("--start", type=int, default=0, help="the first seed")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--trace", action="store_true", help="print what happens")
    parser.add_argument("--mutant", choices=sorted(mutants), help="disable one fix or rule")
    parser.add_argument("--first", action="store_true", help="stop at the first failure")
    return parser


def played(play: Callable[[int], Result], seeds: Sequence[int], jobs: int) -> Iterator[Result]:
    """Run the seeds in `jobs` processes, and yield the results in seed order."""
    if jobs == 1:
        yield from map(play, seeds)
        return
    with get_context("spawn").Pool(jobs) as pool:
        yield from pool.imap(play, seeds, chunksize=4)


def report_results(
    results: Iterable[Result],
    print_result: Callable[[Result], None],
    *,
    first: bool,
    work: Callable[[Result], int] | None = None,
    unit: str = "",
) -> int:
    """Print each failure and a summary, and return the exit status. `work` measures a run in `unit`s."""
    failed: list[int] = []
    checks: Counter[str] = Counter()
    done, cpu_s, amount = 0, 0.0, 0
    began_s = reported_s = time.monotonic()
    for result in results:
        done += 1
        cpu_s += result.cpu_s
        amount += work(result) if work else 0
        checks += getattr(result, "checks", Counter())
        if not result.clean:
            failed.append(result.seed)
            print_result(result)
            if first:
                break
        if time.monotonic() - reported_s > PROGRESS_EVERY_S:
            reported_s = time.monotonic()
            print(f"{done} seeds, {len(failed)} failed, {reported_s - began_s:.0f} s", flush=True)
    took = f"{done} seeds in {time.monotonic() - began_s:.0f} s, {cpu_s / max(1, done):.2f} s of CPU each"
    print(f"{took}{f', {amount} {unit}' if work else ''}; {len(failed)} failed: {failed[:50]}")
    if checks:
        print("checks: " + ", ".join(f"{invariant} {count}" for invariant, count in sorted(checks.items())))
    return 1 if failed else 0
