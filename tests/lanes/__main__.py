"""Command line of the scheduler simulation, which runs the executor's scheduler under random workloads.

Examples: `--seeds 2000 --jobs 2`, `--seed 7 --trace`, `--mutant NAME --seeds 200 --first`.
"""

from __future__ import annotations

import sys
from functools import partial

from tests.lanes.mutants import MUTANTS
from tests.lanes.run import Result, play_seed
from tests.seeds import fix_hash_seed, played, report_results, seed_options


def main() -> int:
    options = seed_options("tests.lanes", __doc__, MUTANTS).parse_args()
    play = partial(play_seed, mutant=options.mutant)
    if options.seed is not None:
        result = play(options.seed, trace=print if options.trace else None)
        print_result(result)
        return 0 if result.clean else 1
    seeds = range(options.start, options.start + options.seeds)
    results = played(play, seeds, options.jobs)
    return report_results(
        results, print_result, first=options.first, work=lambda result: sum(result.ended.values()), unit="tasks"
    )


def print_result(result: Result) -> None:
    state = "clean" if result.clean else f"FAILED: {result.why}"
    ended = ", ".join(f"{count} {status}" for status, count in result.ended.items())
    print(f"seed {result.seed} ({result.name}): {state} ({ended}; {result.cpu_s:.2f} s of CPU)", flush=True)


if __name__ == "__main__":
    fix_hash_seed()
    sys.exit(main())
