"""`make matrix`: runs the failure matrix, and writes results.json and the tables in docs/develop/failure-matrix.md.

- `python -m tests.matrix`: simulate all cells, and run the chosen ones with real processes.
- `--every`: run all cells with real processes, which takes about an hour.
- `--only "begun /"`: run only the cells whose names contain this text, and keep the other results.

A real cell that does not reach its point is tried once more in a new cluster. A cell that violates its guarantee fails
the command, and leaves its previous result and the page unchanged.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from multiprocessing import get_context
from typing import Final

from tests.matrix import results
from tests.matrix.cells import Cell, why_not_allowed
from tests.matrix.chosen import many
from tests.matrix.results import Broken, Result
from tests.matrix.table import write_page
from tests.matrix.together import Played, play_in_one_cluster

JOBS: Final = 2  # clusters at a time: each is three nodes and a broker
CELLS_PER_CLUSTER: Final = 12
TRIES_MAX: Final = 2


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.matrix", description=__doc__)
    parser.add_argument("--only", action="append", default=[], help="a part of the names of the cells")
    parser.add_argument("--every", action="store_true", help="every cell with real processes")
    parser.add_argument("--simulated", action="store_true", help="none with real processes")
    parser.add_argument("--jobs", type=int, default=JOBS)
    arguments = parser.parse_args()
    parts = arguments.only or [""]
    wanted = [cell for cell in results.applicable() if any(part in cell.name for part in parts)]
    real = [] if arguments.simulated else wanted if arguments.every else [c for c in many() if c in wanted]
    began_s = time.monotonic()
    with ProcessPoolExecutor(arguments.jobs, get_context("spawn")) as pool:
        found = _simulate(pool, wanted)
        faults = _play(pool, real, found)
    for cell in wanted:
        broken = _broken(cell, found[cell.name])
        if broken:
            faults += [f"{cell.name}: {why}" for why in broken]
            del found[cell.name]
    print(f"{len(wanted)} cells simulated, {len(real)} real, {time.monotonic() - began_s:.0f} s")
    for fault in faults:
        print(f"FAULT {fault}")
    results.write(results.read() | found)  # another command may have written the other cells meanwhile
    if not faults and results.read().keys() == {cell.name for cell in results.applicable()}:
        write_page(results.read())
    return 1 if faults else 0


def _simulate(pool: ProcessPoolExecutor, wanted: Sequence[Cell]) -> dict[str, Result]:
    """Raises Broken."""
    before = results.read()
    found = pool.map(results.simulate, wanted, chunksize=8)
    fresh: dict[str, Result] = {}
    for cell, result in zip(wanted, found, strict=True):
        kept = before.get(cell.name)
        if kept is not None and kept.real is not None:
            result = replace(kept, simulated=result.simulated, simulated_s=result.simulated_s)
        fresh[cell.name] = result
    return fresh


def _play(pool: ProcessPoolExecutor, real: Sequence[Cell], found: dict[str, Result]) -> list[str]:
    """Run cells with real processes and add the results to `found`. Return the failures."""
    faults: list[str] = []
    left = list(real)
    for _ in range(TRIES_MAX):
        parts = [left[start : start + CELLS_PER_CLUSTER] for start in range(0, len(left), CELLS_PER_CLUSTER)]
        futures: list[Future[list[Played]]] = [pool.submit(play_in_one_cluster, part) for part in parts]
        faults, left = [], []
        for part, future in zip(parts, futures, strict=True):
            for cell, played in zip(part, future.result(), strict=True):
                if isinstance(played, str):
                    left.append(cell)
                    faults.append(f"{cell.name}: {played}")
                else:
                    found[cell.name] = results.with_real(found[cell.name], *played)
    return faults


def _broken(cell: Cell, result: Result) -> list[str]:
    endings = [*result.simulated, *([] if result.real is None else [result.real])]
    return [why for why in map(partial(why_not_allowed, cell), endings) if why is not None]


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Broken as error:
        sys.exit(str(error))
