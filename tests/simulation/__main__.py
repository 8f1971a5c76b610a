"""Command line of the deterministic simulation, which runs Raft and the ledger in virtual time under random faults.

Examples: `--seed 7 --trace`, `--seeds 2000 --jobs 2`, `--seed 7 --shrink`, `--mutant A1 --seeds 500`.
"""

from __future__ import annotations

import argparse
import sys

from tests.seeds import fix_hash_seed, report_results, seed_options
from tests.simulation.directed import SCENARIOS
from tests.simulation.mutants.registry import MUTANTS
from tests.simulation.runs.faults import draw_plan
from tests.simulation.runs.many import run_many
from tests.simulation.runs.run import Result, run_plan, run_scenario, shrink


def main() -> int:
    parser = seed_options("tests.simulation", __doc__, MUTANTS)
    parser.add_argument("--shrink", action="store_true", help="leave out faults while the same invariant breaks")
    parser.add_argument("--case", choices=sorted(SCENARIOS), help="run a scripted scenario instead of a seed")
    options = parser.parse_args()
    if options.case:
        result = run_scenario(options.case, mutant=options.mutant, trace=options.trace)
        print_result(result)
        return 0 if result.clean else 1
    if options.seed is not None:
        return run_one(options)
    seeds = range(options.start, options.start + options.seeds)
    results = run_many(seeds, mutant=options.mutant, jobs=options.jobs)
    return report_results(results, print_result, first=options.first)


def run_one(arguments: argparse.Namespace) -> int:
    plan, mutant = draw_plan(arguments.seed), arguments.mutant
    print(
        f"seed {plan.seed}: {plan.nodes} nodes, {plan.clients} clients, kinds {', '.join(k.value for k in plan.kinds)}"
    )
    if arguments.shrink:
        plan, result = shrink(plan, mutant=mutant, report=print)
        for fault in plan.faults:
            print(f"  {fault}")
        if arguments.trace:
            result = run_plan(plan, mutant=mutant, trace=True)
    else:
        result = run_plan(plan, mutant=mutant, trace=arguments.trace)
    print_result(result)
    return 0 if result.clean else 1


def print_result(result: Result) -> None:
    status = "clean" if result.clean else f"FAILED at {result.at_s:.3f} s: {result.why}"
    outcome_counts = ", ".join(f"{count} {what}" for what, count in sorted(result.outcome_counts.items()))
    print(
        f"seed {result.seed}: {status} (digest {result.digest}, {result.steps} steps, {result.messages} messages, "
        f"{result.effects} entries, {result.terms} terms; calls: {outcome_counts}; {result.cpu_s:.2f} s of CPU)",
        flush=True,
    )


if __name__ == "__main__":
    fix_hash_seed()
    sys.exit(main())
