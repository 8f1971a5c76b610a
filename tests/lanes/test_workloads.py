"""The workloads of `bench.workloads` in virtual time, from a cold start and with random durations.

`unit/executor/scheduling/test_limiter.py` has those with a saturated service.
"""

from __future__ import annotations

import random
from collections import Counter

import pytest

from quorate.executor.scheduling.capacity.pressure import MEMORY_SHARE_LOW
from quorate.executor.values.stats import Bottleneck
from tests.lanes.plan import Plan, Stream, kind
from tests.lanes.world import MEMORY_LIMIT_BYTES, Observer, World

pytestmark = [pytest.mark.parametrize("seed", range(3)), pytest.mark.slow]

CORES = 2
WARM_UP_S, END_S = 10.0, 25.0
FORMS = {"plain": {}, "threads": {"threads": True}, "async": {"is_async": True}}


class Concurrency(Observer):
    """Samples the running tasks and the memory after the warm-up. A handler always has a backlog."""

    def __init__(self, warm_up_s):
        self.samples, self.memory_shares, self._next_s = [], [], warm_up_s

    def turned(self, world):
        if world.now >= self._next_s:
            self._next_s += 0.1
            runs = (run for runner in world.runners.values() for run, _ in runner.true_runs())
            self.samples.append(Counter(run.task.handler for run in runs))
            self.memory_shares.append(world.memory.share)

    def mean(self, handler):
        return sum(sample[handler] for sample in self.samples) / len(self.samples)

    def peak(self, handler):
        return max(sample[handler] for sample in self.samples)


def run(seed, *kinds, warm_up_s=WARM_UP_S, stagger_s=0.0):
    names = [each.declared.name for each in kinds]
    streams = [
        Stream(handler=name, rate=0, burst=4_000, start_s=index * stagger_s, end_s=END_S)
        for index, name in enumerate(names)
    ]
    by_name = dict(zip(names, kinds, strict=True))
    plan = Plan(seed=seed, name="workload", workers=CORES, cores=CORES, kinds=by_name, streams=streams, end_s=END_S)
    world = World(plan, seen := Concurrency(warm_up_s))
    world.after(warm_up_s + END_S - WARM_UP_S, lambda: setattr(world, "is_over", True))
    world.run()
    return world, seen


def durations(seed, low_s, high_s):
    """Return a log-normal distribution whose median and spread depend on the seed."""
    drawn = random.Random(seed)
    median_s, spread = drawn.uniform(low_s, high_s), drawn.uniform(0.0, 1.0)
    return lambda rng, now: median_s * rng.lognormvariate(0, spread)


def bottleneck(world, handler):
    return world.scheduler.backlog.usage_by_handler[handler].adaptive_limit.bottleneck


@pytest.mark.parametrize(("form", "largest_pool"), [("plain", 64), ("threads", 256), ("async", 256)])
def test_tasks_that_wait_fill_the_largest_pool(seed, form, largest_pool):
    _, seen = run(seed, kind("call", durations(seed, 2, 20), cpu=0.0005, **FORMS[form]))
    assert seen.mean("call") >= 0.9 * largest_pool


@pytest.mark.parametrize("form", FORMS)
def test_programs_that_compute_get_about_one_core_each(seed, form):
    # Only a task that has a process to itself is charged for the CPU time of its programs.
    cpu = 1.0 if form == "plain" else 0.0005
    world, seen = run(seed, kind("encode", durations(seed, 0.3, 0.6), cpu=cpu, program_computes=True, **FORMS[form]))
    assert 0.9 * CORES <= seen.mean("encode") <= 2 * CORES
    assert form == "plain" or bottleneck(world, "encode") is Bottleneck.CPU


@pytest.mark.parametrize("form", FORMS)
def test_programs_fill_the_memory_without_exhausting_it(seed, form):
    size = MEMORY_LIMIT_BYTES // random.Random(seed).randint(30, 60)
    world, seen = run(seed, kind("render", durations(seed, 1, 2), cpu=0.0005, program_bytes=size, **FORMS[form]))
    assert max(seen.memory_shares) <= 0.8
    assert seen.mean("render") >= 0.9 * (MEMORY_SHARE_LOW - world.memory_share) * MEMORY_LIMIT_BYTES / size
    assert bottleneck(world, "render") is Bottleneck.MEMORY


def test_a_handler_that_comes_later_gets_its_share_of_the_memory(seed):
    small, large = MEMORY_LIMIT_BYTES // 100, MEMORY_LIMIT_BYTES // 50
    kinds = [
        kind(name, durations(seed, 1, 2), cpu=0.0005, program_bytes=size)
        for name, size in (("first", small), ("second", large))
    ]
    _, seen = run(seed, *kinds, stagger_s=10.0, warm_up_s=25.0)
    assert max(seen.memory_shares) <= 0.8
    assert seen.mean("second") * large == pytest.approx(seen.mean("first") * small, rel=0.2)


def test_no_handler_is_slowed_by_the_limits_of_the_others(seed):
    size = MEMORY_LIMIT_BYTES // 40
    _, seen = run(
        seed,
        kind("render", durations(seed, 1, 2), cpu=0.0005, program_bytes=size),
        kind("model", durations(seed, 0.2, 0.6), cpu=0.001, max_running=3, has_own_workers=True),
        kind("call", durations(seed, 4, 20), cpu=0.0005, is_async=True),
    )
    assert 0.9 * 3 <= seen.mean("model") <= seen.peak("model") == 3
    assert seen.mean("call") >= 0.9 * 256
    assert seen.mean("render") >= 0.9 * 17
