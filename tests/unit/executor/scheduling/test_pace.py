"""`TimingSampler` decides how many of a handler's runs pass between measurements."""

from __future__ import annotations

import pytest

from quorate.executor.running.worker_process.reporting.meter import (
    FREQUENT_RUN_STRIDE,
    FREQUENT_SAMPLES_S,
    SHORT_RUN_STRIDE,
    VERY_SHORT_RUN_STRIDE,
    WARMUP_RUNS,
    TimingSampler,
)
from quorate.executor.values.task import Sample


def sampler_after(runs: int, *, wall_s: float, apart_s: float, run_queue_s: float = 0.0) -> TimingSampler:
    sampler = TimingSampler()
    for number in range(runs):
        sample = Sample(wall_s=wall_s, cpu_s=wall_s, run_queue_s=run_queue_s)
        sampler.add_sample(sample, number * apart_s)
    return sampler


def test_the_first_runs_are_all_measured_and_long_ones_always() -> None:
    assert sampler_after(WARMUP_RUNS - 1, wall_s=1e-6, apart_s=1e-6).runs_until_sample == 1
    assert sampler_after(WARMUP_RUNS + 9, wall_s=1e-3, apart_s=1e-3).runs_until_sample == 1


@pytest.mark.parametrize(
    ("wall_s", "apart_s", "every"),
    [
        (1e-6, 2 * FREQUENT_SAMPLES_S, VERY_SHORT_RUN_STRIDE),
        (1e-6, FREQUENT_SAMPLES_S / 2, FREQUENT_RUN_STRIDE),
        (1e-4, FREQUENT_SAMPLES_S / 2, SHORT_RUN_STRIDE),
    ],
)
def test_brief_ones_are_measured_now_and_then_and_the_more_run_the_fewer(
    wall_s: float, apart_s: float, every: int
) -> None:
    assert sampler_after(WARMUP_RUNS + 9, wall_s=wall_s, apart_s=apart_s).runs_until_sample == every


def test_a_wait_for_a_core_makes_no_handler_longer() -> None:
    assert sampler_after(WARMUP_RUNS + 9, wall_s=1e-3, run_queue_s=0.999e-3, apart_s=1.0).is_brief
