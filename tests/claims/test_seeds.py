"""Runs the task lifecycle simulation with fixed and daily seeds, with a fault before every step, and with mutants.

Repeat a failure with `python -m tests.claims --seed n --trace`, adding `--harsh` or `--cancelling` if it used that
plan.
"""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime

import pytest

from quorate.cluster.values.task import CancelState
from quorate.consensus import ClaimKind, ExecuteAnswer
from quorate.executor import Guarantee
from tests.claims.mutants import CANCELLATION_MUTANTS, MUTANTS, POISON_MUTANTS
from tests.claims.plan import FaultKind, poison_plan
from tests.claims.run import RAISED, every_step, play, play_seed

pytestmark = [pytest.mark.simulation, pytest.mark.timeout(900)]

FIXED_SEEDS = range(250)
CANCELLING_SEEDS = range(200)
POISON_SEEDS = range(150)
FRESH_SEEDS = 100
STEP_SEEDS = range(6)
MUTANT_SEEDS = range(2000)  # most mutants need fewer than 60
RARE = {"begins-under-the-next-session"}  # needs thousands of seeds, which is too slow
MUST_BE_COVERED = {  # cases that the seeds must cover
    *(f"claim {kind.name}" for kind in ClaimKind),
    *(f"execute {answer.name}" for answer in ExecuteAnswer),
    "fail or release own",
    "fail or release not own",
    "in doubt",
    "held records",
    "records given back",
    "live claimed runs",
}


def test_no_seed_violates_an_invariant() -> None:
    today = datetime.now(UTC).date().toordinal() * 1_000_000
    seeds = (*FIXED_SEEDS, *range(today, today + FRESH_SEEDS))
    results = [play_seed(seed, is_harsh=is_harsh) for seed in seeds for is_harsh in (False, True)]
    assert [(result.seed, result.why) for result in results if not result.clean] == []
    covered = sum((result.checks for result in results), Counter[str]())
    assert covered.keys() >= MUST_BE_COVERED, f"never met: {MUST_BE_COVERED - covered.keys()}"


def test_cancellation_results_are_correct_and_final() -> None:
    today = datetime.now(UTC).date().toordinal() * 1_000_000
    seeds = (*CANCELLING_SEEDS, *range(today, today + FRESH_SEEDS))
    results = [play_seed(seed, is_cancelling=True) for seed in seeds]
    assert [(result.seed, result.why) for result in results if not result.clean] == []
    covered = sum((result.checks for result in results), Counter[str]())
    rare = {CancelState.UNKNOWN, CancelState.IN_DOUBT}  # a key is in doubt only after ten minutes
    expected = {f"told: {state.value}" for state in CancelState if state not in rare}
    assert covered.keys() >= expected, f"never met: {expected - covered.keys()}"


def test_a_task_that_kills_its_node_does_so_three_times_at_most_and_takes_no_other_task_with_it() -> None:
    results = [play(poison_plan(seed)) for seed in POISON_SEEDS]
    assert [(result.seed, result.why) for result in results if not result.clean] == []
    assert any(result.checks["node killed 3 times by one task"] for result in results)


@pytest.mark.parametrize("mutant", sorted(POISON_MUTANTS))
def test_an_isolation_mutant_is_detected(mutant: str) -> None:
    found = (play(poison_plan(seed), mutant=mutant).why for seed in MUTANT_SEEDS)
    first = next((why for why in found if why is not None), None)
    assert first is not None
    assert not first.startswith(RAISED), first


@pytest.mark.parametrize("fault_kind", FaultKind)
@pytest.mark.parametrize("guarantee", Guarantee)
def test_a_fault_before_any_step_violates_no_invariant(guarantee: Guarantee, fault_kind: FaultKind) -> None:
    for seed in STEP_SEEDS:
        results = every_step(seed, guarantee, fault_kind)
        assert results
        assert [(seed, step, each.why) for step, each in enumerate(results, 1) if not each.clean] == []


def test_a_seed_is_deterministic() -> None:
    first: list[str] = []
    second: list[str] = []
    play_seed(21, trace=first.append)
    play_seed(21, trace=second.append)
    assert first == second


@pytest.mark.parametrize("mutant", sorted(MUTANTS.keys() - RARE))
def test_a_mutant_is_detected(mutant: str) -> None:
    found = (
        play_seed(seed, mutant=mutant, is_harsh=is_harsh).why for seed in MUTANT_SEEDS for is_harsh in (True, False)
    )
    first = next((why for why in found if why is not None), None)
    assert first is not None
    assert not first.startswith(RAISED), first


@pytest.mark.parametrize("mutant", sorted(CANCELLATION_MUTANTS))
def test_a_cancellation_mutant_is_detected(mutant: str) -> None:
    found = (play_seed(seed, mutant=mutant, is_cancelling=True).why for seed in MUTANT_SEEDS)
    first = next((why for why in found if why is not None), None)
    assert first is not None
    assert not first.startswith(RAISED), first
