"""Runs many seeds in a process pool. Processes are replaced periodically to keep memory use bounded."""

from __future__ import annotations

import multiprocessing
from collections.abc import Iterator, Sequence

from tests.simulation.runs.faults import draw_plan
from tests.simulation.runs.run import Result, run_plan

RUNS_PER_PROCESS = 50


def run_many(seeds: Sequence[int], *, mutant: str | None, jobs: int, isolated: bool = False) -> Iterator[Result]:
    """Yield results in completion order. `isolated` forces a subprocess, since a mutant cannot be undone."""
    work = [(seed, mutant) for seed in seeds]
    jobs = min(jobs, len(work))
    if jobs <= 1 and not isolated:
        yield from map(_run, work)
        return
    with multiprocessing.get_context("spawn").Pool(jobs, maxtasksperchild=RUNS_PER_PROCESS) as pool:
        yield from pool.imap_unordered(_run, work)


def _run(work: tuple[int, str | None]) -> Result:
    seed, mutant = work
    return run_plan(draw_plan(seed), mutant=mutant)
