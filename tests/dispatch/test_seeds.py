"""The simulated cluster keeps its invariants, and breaks them when a rule is removed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import fields, replace

import pytest

from quorate.cluster.values.task import TASK_OPTIONS
from quorate.consensus import ClaimKind, ExecuteAnswer
from quorate.executor import Handler
from tests.dispatch import (
    clock_steps,
    debouncing_scenarios,
    dependencies,
    guest_scenarios,
    key_holders,
    limit_pausing,
    limits,
    options,
    quotas,
    scenario,
)
from tests.dispatch.mutants import MUTANTS
from tests.dispatch.run import play, play_seed

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

CASES = (
    *("handover", "rescan", "rescan from checkpoint", "late commit", "reread", "borrowed", "copied_forward"),
    *("indexed_early", "partition reopened", "lease renewed before the welcome"),
    *("retried", "recovered", "parked", "parked_renamed", "parked_cancelled"),
    *("batches", "checked", "died", "dead", "cancelled", "expired", "doubted", "suspect", "dead task retried"),
    *("told cancelled", "told running", "told too late", "told unsure", "claim not own", "trap", "rate regained"),
    *(f"reason {name}" for name in ("HANDLER_PAUSED", "NAMED_LIMIT", "TENANT_NAMED_LIMIT", "CHECK", "BUSY", "ORDER")),
    *("limit reached", "tenant purged", "clock stepped", "start after a limit's pause", "gathered"),
    *("dependent started", "hook started", "reason AFTER", "cost corrected", "log complete"),
    *("run adopted", "welcome lost", "host given up", "guest left", "guest died with runs", "guest survived a loss"),
    *(f"claim {kind.name}" for kind in ClaimKind),
    *(f"mark {answer.name}" for answer in ExecuteAnswer),
)


def test_random_scenarios_keep_the_invariants_and_meet_every_case() -> None:
    results = [play_seed(seed) for seed in range(88)]
    results += [play(MUTANTS["overtaken-completes"].scenario(seed)) for seed in range(3)]  # rare among the seeds
    results.append(play(MUTANTS["a-dead-guest-keeps-its-records"].scenario(0)))
    results.append(play(MUTANTS["the-ledger-ignores-acknowledgments"].scenario(0)))
    results.append(play(MUTANTS["no-renewal-before-the-welcome"].scenario(0)))
    results.append(play(replace(scenario.trapped("after-effect", "pause", scenario.Submit(scenario.ONCE))(0), nodes=1)))
    results.append(play(scenario.trapped("before-claim", "pause", scenario.Submit(scenario.ONCE, failures=2))(0)))
    assert {result.seed: result.why for result in results if not result.clean} == {}
    checks = sum((result.checks for result in results), Counter[str]())
    assert [case for case in CASES if not checks[case]] == []


def test_the_generator_has_every_handler_option_and_task_option() -> None:
    declared, submitted = ({each.name for each in found} for found in (fields(Handler), TASK_OPTIONS))
    assert declared - options.NOT_SIMULATED.keys() - options.ALSO_DRAWN.keys() == options.HANDLER_OPTIONS.keys()
    assert submitted - options.NOT_SIMULATED.keys() <= {*options.TASK_OPTIONS, *options.ALSO_DRAWN}


@pytest.mark.parametrize(("name", "case"), [("handover", "handover"), ("loan", "borrowed"), ("copy", "copied_forward")])
def test_a_node_may_crash_at_every_step(name: str, case: str) -> None:
    whole = play(scenario.short(name))
    assert whole.clean, whole.why
    assert whole.checks[case]
    results = {step: play(replace(scenario.short(name), fault_step=step)) for step in range(1, whole.steps + 1)}
    assert {step: result.why for step, result in results.items() if not result.clean} == {}


@pytest.mark.parametrize("fault", [*scenario.FAULTS, "drain", "restart"])
def test_every_guarantee_survives_a_fault_before_every_step(fault: str) -> None:
    history = replace(scenario.short("guarantees"), step_fault=fault)
    results = {step: play(replace(history, fault_step=step)) for step in range(1, play(history).steps + 1)}
    assert results
    assert {step: result.why for step, result in results.items() if not result.clean} == {}


@pytest.mark.parametrize("fault", ["move", "break_link", "crash", "restart", "crash_guest", "restart_guest"])
def test_every_guarantee_on_a_guest_survives_a_fault_before_every_step(fault: str) -> None:
    history = replace(guest_scenarios.short_on_a_guest(), step_fault=fault)
    results = {step: play(replace(history, fault_step=step)) for step in range(1, play(history).steps + 1)}
    assert results
    assert {step: result.why for step, result in results.items() if not result.clean} == {}


@pytest.mark.parametrize("fault", ["move", "crash", "crash_guest", "cut_guest"])
def test_an_acknowledged_run_is_not_repeated_after_a_fault_before_any_step(fault: str) -> None:
    tasks = scenario.Submit(scenario.PLAIN, 0.2, 0.3, failures=1, has_result=True)
    history = guest_scenarios.on_one_guest(1, tasks, acknowledges=1.0, step_fault=fault)
    results = {step: play(replace(history, fault_step=step)) for step in range(1, play(history).steps + 1)}
    assert results
    assert {step: result.why for step, result in results.items() if not result.clean} == {}


@pytest.mark.parametrize("draw", [scenario.contended, scenario.lending, scenario.lending_at_handover])
def test_no_task_starts_twice_without_a_fault(draw: Callable[[int], scenario.Scenario], first_seed: int) -> None:
    results = [play(draw(first_seed + seed)) for seed in range(15)]
    assert {result.seed: result.why for result in results if not result.clean} == {}


@pytest.mark.parametrize(("draw", "seeds"), [(scenario.ordered, 20), (scenario.abandoned, 4)])
def test_tasks_with_one_order_key_run_one_at_a_time_in_order(
    draw: Callable[[int], scenario.Scenario], seeds: int, first_seed: int
) -> None:
    results = [play(draw(first_seed + seed)) for seed in range(seeds)]
    assert {result.seed: result.why for result in results if not result.clean} == {}
    assert first_seed or all(result.checks["predecessors"] for result in results)


def test_a_run_with_the_latest_arguments_follows_every_debounced_submit(first_seed: int) -> None:
    results = [play(debouncing_scenarios.editing(first_seed + seed)) for seed in range(12)]
    assert {result.seed: result.why for result in results if not result.clean} == {}
    assert first_seed or all(
        any(result.checks[case] for result in results) for case in ("burst joined", "doomed burst")
    )


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(
    "draw",
    [
        *(limits.saturated, limits.expensive_among_cheap, limits.two_scarce_limits, limits.waiting_for_another),
        *(quotas.expensive_on_a_worker_node, quotas.expensive_for_its_tenant),
    ],
)
def test_a_limit_is_used_fully_and_starves_no_task(
    draw: Callable[[int], scenario.Scenario], seed: int, first_seed: int
) -> None:
    result = play(draw(first_seed + seed))
    assert result.clean, result.why


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("draw", [clock_steps.stepping, clock_steps.restarted_behind])
def test_a_wrong_clock_neither_refills_nor_blocks_a_rate(
    draw: Callable[[int], scenario.Scenario], seed: int, first_seed: int
) -> None:
    result = play(draw(first_seed + seed))
    assert result.clean, result.why


def test_retrying_a_dead_part_and_its_dependents_completes_the_job(first_seed: int) -> None:
    results = [play(dependencies.fan_in(first_seed + seed)) for seed in range(6)]
    assert {result.seed: result.why for result in results if not result.clean} == {}
    assert first_seed or any(
        result.checks["dependency replaced"] and result.checks["hook started"] for result in results
    )


def test_every_dependent_ends_when_jobs_are_repaired_cancelled_or_restored(first_seed: int) -> None:
    results = [play(dependencies.jobs(first_seed + seed)) for seed in range(16)]
    assert {result.seed: result.why for result in results if not result.clean} == {}
    cases = (
        "duplicate linked",
        "task replaced",
        "dead task discarded",
        "job cancelled",
        "ledger restored",
        "lost dependency",
    )
    assert first_seed or [case for case in cases if not any(result.checks[case] for result in results)] == []


def test_two_tasks_never_share_a_key_through_restores_and_rollbacks(first_seed: int) -> None:
    results = [play(key_holders.holding(first_seed + seed)) for seed in range(8)]
    assert {result.seed: result.why for result in results if not result.clean} == {}
    cases = ("key outlived its ledger", "rollback refused")
    assert first_seed or [case for case in cases if not any(result.checks[case] for result in results)] == []


@pytest.mark.parametrize("failures", [1, 2])
def test_a_dead_task_has_one_hook_whenever_its_node_crashes(failures: int) -> None:
    results = [play(dependencies.dying(step, failures)) for step in range(play(dependencies.dying(0)).steps + 1)]
    assert {step: result.why for step, result in enumerate(results) if not result.clean} == {}


def test_a_paused_limit_holds_back_its_tasks_and_no_others(first_seed: int) -> None:
    results = [play(limit_pausing.throttled(first_seed + seed)) for seed in range(6)]
    assert {result.seed: result.why for result in results if not result.clean} == {}


@pytest.mark.parametrize(
    ("history", "cause"),
    [
        (quotas.abandoned_reservation("purge_tenant"), "NAMED_LIMIT"),
        (quotas.troubled("fill_memory"), "MEMORY"),
        (quotas.failing_checks(nodes=1), "FAILING_WORKERS"),
        (quotas.isolated_retries(), "BUSY"),
        (quotas.paced(1), "RATE_LIMIT"),
        (quotas.settling(1), "CHECK"),
        (quotas.crowded(0, 2000), "TENANT_NAMED_LIMIT"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_task_waits_only_for_a_true_reason(history: scenario.Scenario, cause: str) -> None:
    result = play(history)
    assert result.clean, result.why
    assert result.checks[f"reason {cause}"]


def test_a_task_whose_check_cannot_start_moves_to_another_node() -> None:
    result = play(replace(quotas.failing_checks(nodes=2), called_by_s=5.0))
    assert result.clean, result.why


def test_an_isolated_retry_whose_worker_cannot_start_moves_to_another_node() -> None:
    results = [play(quotas.isolated_without_workers(seed)) for seed in range(6)]
    assert {result.seed: result.why for result in results if not result.clean} == {}


def test_fifty_nodes_share_the_work_of_six_partitions() -> None:
    result = play(scenario.fleet())
    assert result.clean, result.why
    assert result.checks["borrowed"] > 100


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("draw", [scenario.backlog, scenario.tenants, scenario.limited_beside_long])
def test_no_backlog_delays_an_unrelated_task(draw: Callable[[int], scenario.Scenario], seed: int) -> None:
    result = play(draw(seed))
    assert result.clean, result.why


@pytest.mark.parametrize(
    "draw", [scenario.outage, scenario.released_batches, scenario.large_batch, scenario.large_arguments]
)
def test_a_handler_in_trouble_recovers_its_rate_and_delays_no_other(draw: Callable[[int], scenario.Scenario]) -> None:
    result = play(draw(1))
    assert result.clean, result.why


@pytest.mark.parametrize("seed", range(4))
def test_a_task_that_kills_its_node_is_dead_lettered_from_behind_a_backlog(seed: int, first_seed: int) -> None:
    result = play(scenario.poison(first_seed + seed))
    assert result.clean, result.why


@pytest.mark.parametrize("draw", [options.on_nodes, options.on_guests])
def test_a_seed_determines_its_run(draw: Callable[[int], scenario.Scenario]) -> None:
    first, second = play(draw(3)), play(draw(3))
    assert (first.steps, first.checks) == (second.steps, second.checks)


@pytest.mark.parametrize("name", MUTANTS)
def test_the_simulation_catches_the_mutant(name: str) -> None:
    mutant = MUTANTS[name]
    seed = next((seed for seed in range(40) if play_seed(seed, name).why.startswith(mutant.symptom)), None)
    assert seed is not None
    assert play(mutant.scenario(seed)).clean
