"""Hundreds of histories with faults, half of them new with each day; a blow before every step of short ones; and rules switched off.

A failure prints its seed: `python -m tests.claims --seed n --trace` plays it again, with `--harsh` if it was one of those.
"""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime

import pytest

from quorate.cluster.values.task import CancelState
from quorate.consensus import ClaimKind, ExecuteAnswer
from quorate.executor import Guarantee
from tests.claims.mutants import MUTANTS, OF_CANCELLATIONS, OF_POISON
from tests.claims.plan import Blow, poison_plan
from tests.claims.run import RAISED, every_step, play, play_seed

pytestmark = [pytest.mark.simulation, pytest.mark.timeout(900)]

FIXED_SEEDS = range(250)
CANCELLING_SEEDS = range(200)
POISON_SEEDS = range(150)
FRESH_SEEDS = 100
STEP_SEEDS = range(6)
MUTANT_SEEDS = range(2000)  # most mutants need fewer than 60
RARE = {"begins-under-the-next-session"}  # one history in some thousands: too dear for each run
MUST_BE_MET = {  # histories that never come there prove nothing about it
    *(f"claim {kind.name}" for kind in ClaimKind),
    *(f"execute {answer.name}" for answer in ExecuteAnswer),
    "fail or release own",
    "fail or release not own",
    "in doubt",
    "held records",
    "records given back",
    "live claimed runs",
}


def test_hundreds_of_histories_keep_every_law() -> None:
    today = datetime.now(UTC).date().toordinal() * 1_000_000
    seeds = (*FIXED_SEEDS, *range(today, today + FRESH_SEEDS))
    results = [play_seed(seed, is_harsh=is_harsh) for seed in seeds for is_harsh in (False, True)]
    assert [(result.seed, result.why) for result in results if not result.clean] == []
    met = sum((result.checks for result in results), Counter[str]())
    assert met.keys() >= MUST_BE_MET, f"never met: {MUST_BE_MET - met.keys()}"


def test_what_is_told_of_a_cancellation_is_true_and_stays_so() -> None:
    today = datetime.now(UTC).date().toordinal() * 1_000_000
    seeds = (*CANCELLING_SEEDS, *range(today, today + FRESH_SEEDS))
    results = [play_seed(seed, is_cancelling=True) for seed in seeds]
    assert [(result.seed, result.why) for result in results if not result.clean] == []
    met = sum((result.checks for result in results), Counter[str]())
    rare = {CancelState.UNKNOWN, CancelState.IN_DOUBT}  # no key is in doubt before ten minutes are over
    told = {f"told: {state.value}" for state in CancelState if state not in rare}
    assert met.keys() >= told, f"never met: {told - met.keys()}"


def test_a_task_that_kills_its_node_does_so_three_times_at_most_and_takes_no_other_task_with_it() -> None:
    results = [play(poison_plan(seed)) for seed in POISON_SEEDS]
    assert [(result.seed, result.why) for result in results if not result.clean] == []
    assert any(result.checks["node killed 3 times by one task"] for result in results)


@pytest.mark.parametrize("mutant", sorted(OF_POISON))
def test_a_checker_finds_a_rule_of_isolation_that_is_switched_off(mutant: str) -> None:
    found = (play(poison_plan(seed), mutant=mutant).why for seed in MUTANT_SEEDS)
    first = next((why for why in found if why is not None), None)
    assert first is not None
    assert not first.startswith(RAISED), first


@pytest.mark.parametrize("blow", Blow)
@pytest.mark.parametrize("guarantee", Guarantee)
def test_a_blow_before_any_step_breaks_no_law(guarantee: Guarantee, blow: Blow) -> None:
    for seed in STEP_SEEDS:
        results = every_step(seed, guarantee, blow)
        assert results
        assert [(seed, step, each.why) for step, each in enumerate(results, 1) if not each.clean] == []


def test_a_seed_is_one_history() -> None:
    first: list[str] = []
    second: list[str] = []
    play_seed(21, trace=first.append)
    play_seed(21, trace=second.append)
    assert first == second


@pytest.mark.parametrize("mutant", sorted(MUTANTS.keys() - RARE))
def test_a_judge_finds_a_rule_that_is_switched_off(mutant: str) -> None:
    found = (
        play_seed(seed, mutant=mutant, is_harsh=is_harsh).why for seed in MUTANT_SEEDS for is_harsh in (True, False)
    )
    first = next((why for why in found if why is not None), None)
    assert first is not None
    assert not first.startswith(RAISED), first


@pytest.mark.parametrize("mutant", sorted(OF_CANCELLATIONS))
def test_a_judge_finds_a_rule_of_cancellations_that_is_switched_off(mutant: str) -> None:
    found = (play_seed(seed, mutant=mutant, is_cancelling=True).why for seed in MUTANT_SEEDS)
    first = next((why for why in found if why is not None), None)
    assert first is not None
    assert not first.startswith(RAISED), first
