"""Simulate dispatching: `python -m tests.dispatch --seeds 200`, `--seed 7 --trace`, `--mutant NAME --seeds 50 --first`."""

from __future__ import annotations

import sys
from functools import partial

from tests.dispatch.mutants import MUTANTS
from tests.dispatch.run import Result, play_seed
from tests.seeds import fix_hash_seed, played, report_results, seed_options


def main() -> int:
    options = seed_options("tests.dispatch", __doc__, MUTANTS).parse_args()
    play = partial(play_seed, mutant=options.mutant)
    if options.seed is not None:
        report(result := play(options.seed, is_traced=options.trace))
        return 0 if result.clean else 1
    results = played(play, range(options.start, options.start + options.seeds), options.jobs)
    return report_results(results, report, first=options.first, work=lambda result: result.steps, unit="steps")


def report(result: Result) -> None:
    verdict = "clean" if result.clean else f"FAILED: {result.why}"
    print(f"seed {result.seed}: {verdict} ({result.steps} steps, {result.cpu_s:.2f} s of CPU)", flush=True)


if __name__ == "__main__":
    fix_hash_seed()
    sys.exit(main())
