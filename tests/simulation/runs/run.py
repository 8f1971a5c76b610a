"""Runs one seed, plan or scenario, and shrinks a failing plan to the faults that matter."""

from __future__ import annotations

import functools
import gc
import logging
import random
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from tests.simulation.checkers.raft import Violation
from tests.simulation.directed import fill_the_log, plan_of, play_scenario
from tests.simulation.mutants.registry import switch_off
from tests.simulation.runs.cluster import Cluster
from tests.simulation.runs.faults import Fault, Plan, draw_plan
from tests.simulation.runs.old_copies import OldCopies

SHRINK_RUNS_MAX = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The result of a run. `invariant` is the violated one, or None. `digest` hashes every step and message."""

    seed: int
    invariant: str | None
    why: str
    digest: str
    at_s: float
    steps: int
    messages: int
    effects: int
    terms: int
    cpu_s: float
    outcome_counts: dict[str, int] = field(default_factory=dict)
    trace: tuple[str, ...] = ()

    @property
    def clean(self) -> bool:
        return self.invariant is None


def run_seed(seed: int, *, mutant: str | None = None, trace: bool = False) -> Result:
    return run_plan(draw_plan(seed), mutant=mutant, trace=trace)


def run_scenario(name: str, *, mutant: str | None = None, trace: bool = False) -> Result:
    return run_plan(plan_of(name), mutant=mutant, trace=trace, play=functools.partial(play_scenario, name))


def play_plan(cluster: Cluster) -> None:
    if not cluster.plan.copied_s:
        cluster.run()
        return
    copies = OldCopies(cluster)
    cluster.timeline.at(cluster.plan.copied_s, copies.copy_disks)
    cluster.run()
    copies.put_back(fill_the_log)


def run_plan(
    plan: Plan, *, mutant: str | None = None, trace: bool = False, play: Callable[[Cluster], None] = play_plan
) -> Result:
    random.seed(plan.seed)  # pysyncobj draws its election timeouts from the global generator
    logging.disable(logging.CRITICAL)
    started = time.process_time()
    invariant, why = None, ""
    gc.collect()  # free the reference cycles of the previous run
    gc.disable()  # a run is short
    switch_off(mutant)
    cluster = Cluster(plan, trace=trace)
    try:
        play(cluster)
    except Violation as violation:
        invariant, why = violation.invariant, str(violation)
        if violation.__cause__ is not None:
            why += "\n" + "".join(traceback.format_exception(violation.__cause__))
    finally:
        gc.enable()
        logging.disable(logging.NOTSET)
    outcome_counts: dict[str, int] = {}
    for (_, outcome), count in cluster.workload.outcome_counts.items():
        outcome_counts[outcome.value] = outcome_counts.get(outcome.value, 0) + count
    return Result(
        seed=plan.seed,
        invariant=invariant,
        why=why,
        digest=f"{cluster.digest:08x}-{cluster.network.digest:08x}",
        at_s=cluster.timeline.now_s,
        steps=cluster.steps,
        messages=cluster.network.messages,
        effects=cluster.checkers.effects,
        terms=cluster.checkers.old_leaders.newest_term,
        cpu_s=time.process_time() - started,
        outcome_counts=outcome_counts,
        trace=tuple(cluster.trace),
    )


def shrink(
    plan: Plan, *, mutant: str | None = None, report: Callable[[str], None] = lambda _: None
) -> tuple[Plan, Result]:
    """Remove faults, in ever smaller groups, for as long as the same invariant still fails."""
    result = run_plan(plan, mutant=mutant)
    if result.clean:
        return plan, result
    faults = [fault for fault in plan.faults if fault.at_s <= result.at_s]
    runs, size = 0, max(1, len(faults) // 2)
    while size and runs < SHRINK_RUNS_MAX:
        start, removed = 0, False
        while start < len(faults) and runs < SHRINK_RUNS_MAX:
            fewer: list[Fault] = faults[:start] + faults[start + size :]
            tried = run_plan(replace(plan, faults=tuple(fewer)), mutant=mutant)
            runs += 1
            if tried.invariant == result.invariant:
                faults, result, removed = fewer, tried, True
                report(f"{len(faults)} faults still break {result.invariant}")
            else:
                start += size
        size = size // 2 if not removed or size > 1 else size
    return replace(plan, faults=tuple(faults)), result
