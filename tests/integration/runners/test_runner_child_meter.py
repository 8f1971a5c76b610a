"""Tests how real workers measure a task's cost. A run that the machine has stalled is repeated.

A sleep ends at a fixed time. If a thread is preempted just before it sleeps, its wait for a core overlaps the sleep and
counts only in `run_queue_s`. The sleep is therefore a lower bound only for the sum of both waits.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path

import pytest

from quorate.executor import Form, Sample
from quorate.executor.running.worker_process.reporting.meter import (
    FREQUENT_RUN_STRIDE,
    SHORT_RUN_STRIDE,
    VERY_SHORT_RUN_STRIDE,
    WARMUP_RUNS,
)
from tests.integration.runners.runner_driver import Runner
from tests.timing import first_undisturbed
from tests.waiting import until_exists

pytestmark = pytest.mark.slow

STALL_S = 0.02


def samples_of(runs: Sequence[tuple[Runner, int]]) -> list[Sample]:
    assert [runner.outcome(number)[0] for runner, number in runs] == ["done"] * len(runs)
    return [Sample(*runner.samples[number]) for runner, number in runs]


def cost(runner: Runner, name: str, *args: object, takes_s: float = math.inf) -> Sample:
    """Measure a run that took no longer than `takes_s`, apart from its wait for a core."""
    return first_undisturbed(
        lambda: samples_of([(runner, runner.run(name, *args))])[0],
        lambda sample: sample.wall_s - sample.run_queue_s < takes_s + STALL_S,
        tries=20,
    )


@pytest.fixture(params=[Form.PROCESS, Form.THREADS])
def runner(request: pytest.FixtureRequest, start_runner: Callable[..., Runner]) -> Runner:
    made = start_runner(request.param, slots=4)
    made.await_message("hello")
    return made


@pytest.mark.parametrize("name", ["burn", "burn_native"])
def test_a_cpu_bound_task_uses_cpu_and_is_not_blocked(runner: Runner, name: str) -> None:
    sample = cost(runner, name, 0.2, takes_s=0.2)
    assert 0.2 <= sample.cpu_s < 0.25
    assert sample.blocked_s < 0.1
    assert sample.wall_s == pytest.approx(sample.cpu_s + sample.blocked_s + sample.run_queue_s, abs=0.03)
    assert sample.exact


def test_a_sleeper_is_blocked_and_uses_no_cpu(runner: Runner) -> None:
    sample = cost(runner, "sleep", 0.2, takes_s=0.2)
    assert sample.cpu_s < 0.02
    assert 0.15 - sample.run_queue_s < sample.blocked_s <= sample.wall_s
    assert sample.wall_s >= 0.2


def test_a_mixed_task_shows_both(runner: Runner) -> None:
    sample = cost(runner, "burn_then_sleep", 0.15, takes_s=0.3)
    assert 0.15 <= sample.cpu_s < 0.2
    asleep_s = 0.15 - (sample.cpu_s - 0.15)  # entering the sleep also takes CPU
    assert asleep_s - sample.run_queue_s <= sample.blocked_s < 0.3


def test_a_context_io_block_counts_as_io(runner: Runner) -> None:
    sample = cost(runner, "call_somebody", 0.1, takes_s=0.2)
    assert 0.1 <= sample.io_s < 0.18 + sample.run_queue_s
    assert sample.wall_s >= 0.2


def test_waiting_for_a_core_does_not_count_as_blocked(start_runner: Callable[..., Runner]) -> None:
    # Given more CPU-bound workers than cores
    runners = [start_runner() for _ in range(2 * len(os.sched_getaffinity(0)))]
    for runner in runners:
        runner.await_message("hello")
    # Then they wait for a core, but that time is not reported as blocked
    samples = first_undisturbed(
        lambda: samples_of([(runner, runner.run("burn", 0.4)) for runner in runners]),
        lambda samples: (
            max(each.run_queue_s for each in samples) > 0.1
            and all(each.cpu_s < 0.5 and each.blocked_s < 0.1 + 0.2 * each.wall_s for each in samples)
        ),
    )
    assert min(sample.cpu_s for sample in samples) >= 0.4


def test_retained_memory_is_measured(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner()
    assert 35e6 < cost(runner, "grow", 40).memory_bytes < 60e6


def test_concurrent_tasks_make_a_measurement_inexact(start_runner: Callable[..., Runner], tmp_path: Path) -> None:
    runner = start_runner(Form.THREADS, slots=4)
    started, go = [tmp_path / f"started {number}" for number in range(3)], tmp_path / "go"
    numbers = [runner.run("wait_for", str(go), str(each)) for each in started]
    for each in started:
        until_exists(each)
    go.touch()
    for number in numbers:
        runner.outcome(number)
    assert not any(Sample(*runner.samples[number]).exact for number in numbers)


def test_threads_that_share_the_interpreter_keep_their_own_cpu_time(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner(Form.THREADS, slots=4)
    runner.await_message("hello")
    *burners, _ = first_undisturbed(
        lambda: samples_of([(runner, runner.run(name, 0.15)) for name in ("burn", "burn", "burn", "sleep")]),
        lambda samples: max(each.cpu_s for each in samples) < 0.25 and samples[-1].cpu_s < 0.05,
    )
    assert min(sample.cpu_s for sample in burners) >= 0.15


def test_a_coroutine_is_charged_for_its_steps_only(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner(Form.LOOP, slots=8)
    runner.await_message("hello")
    for sample in first_undisturbed(
        lambda: samples_of([(runner, runner.run("steps", 5, 0.02)) for _ in range(3)]),
        lambda samples: all(each.cpu_s < 0.15 and each.step_s < 0.1 for each in samples),
    ):
        assert sample.cpu_s >= 0.1
        assert sample.step_s >= 0.02
        assert sample.blocked_s == pytest.approx(sample.wall_s - sample.cpu_s - sample.run_queue_s, abs=0.001)
        assert sample.blocked_s >= 0.1


def test_a_blocking_call_counts_toward_the_step_time(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner(Form.LOOP)
    sample = cost(runner, "wait_in_the_loop", 0.1, takes_s=0.1)
    assert sample.wall_s >= 0.1
    assert sample.step_s == pytest.approx(sample.wall_s - sample.run_queue_s, abs=1e-6)
    assert sample.step_s > sample.cpu_s
    assert sample.cpu_s < 0.02


def test_a_brief_handler_is_measured_at_first_and_then_sampled(start_runner: Callable[..., Runner]) -> None:
    runner = start_runner()
    numbers = runner.run_many("noop", [((), {})] * 225)
    for number in numbers:
        runner.outcome(number)
    measured = [number for number in numbers if number in runner.samples]
    assert measured[:WARMUP_RUNS] == numbers[:WARMUP_RUNS]
    strides = {later - earlier for earlier, later in pairwise(measured[WARMUP_RUNS - 1 :])}
    # A run that the machine delays raises the mean run time, so the next few runs are measured more often.
    assert strides <= {1, SHORT_RUN_STRIDE, VERY_SHORT_RUN_STRIDE, FREQUENT_RUN_STRIDE}
    assert strides & {VERY_SHORT_RUN_STRIDE, FREQUENT_RUN_STRIDE}
    assert len(measured) > WARMUP_RUNS
