"""Command line of the task lifecycle simulation, which checks the delivery guarantees under random faults.

Examples: `--seeds 2000 --jobs 2`, `--seed 7 --trace`, `--mutant NAME --harsh --seeds 3000 --first`.
"""

from __future__ import annotations

import sys
from functools import partial

from tests.claims.mutants import CANCELLATION_MUTANTS, MUTANTS
from tests.claims.run import Result, play_seed
from tests.seeds import played, report_results, seed_options


def main() -> int:
    parser = seed_options("tests.claims", __doc__, MUTANTS | CANCELLATION_MUTANTS)
    parser.add_argument("--harsh", action="store_true", help="long runs, slow messages, long pauses")
    parser.add_argument("--cancelling", action="store_true", help="cancel most tasks")
    options = parser.parse_args()
    play = partial(play_seed, mutant=options.mutant, is_harsh=options.harsh, is_cancelling=options.cancelling)
    if options.seed is not None:
        result = play(options.seed, trace=print if options.trace else None)
        print_result(result)
        return 0 if result.clean else 1
    seeds = range(options.start, options.start + options.seeds)
    results = played(play, seeds, options.jobs)
    return report_results(results, print_result, first=options.first, work=lambda result: result.actions, unit="acts")


def print_result(result: Result) -> None:
    status = "clean" if result.clean else f"FAILED: {result.why}"
    print(f"seed {result.seed}: {status} ({result.actions} acts, {result.cpu_s:.2f} s of CPU)", flush=True)


if __name__ == "__main__":
    sys.exit(main())
