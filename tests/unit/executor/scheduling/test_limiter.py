"""The adaptive limit against simulated services: it costs no goodput, and it protects a saturated service."""

from __future__ import annotations

from itertools import chain, repeat

import pytest

from quorate.executor.scheduling.capacity.limiter import Limiter
from tests.lanes.services import SLOTS, FixedPool, Limited, Scheduled, Service

SEEDS = range(2)
CAPACITY = 20


def uniform(low_s, high_s):
    return lambda random, now: random.uniform(low_s, high_s)


NEVER_SATURATED = {
    "one page in 50 hangs": Service(duration=lambda random, now: 100 if random.random() < 0.02 else 1, timeout_s=3),
    "uneven calls": Service(duration=uniform(1, 19)),
    "equal calls": Service(duration=lambda random, now: 10.0),
    "a long tail": Service(duration=lambda random, now: random.lognormvariate(0, 1.5)),
}
SATURATED = {
    "it queues": Service(duration=uniform(0.4, 0.6), capacity=lambda now: CAPACITY),
    "its first calls are slow": Service(
        duration=lambda random, now: random.uniform(0.4, 0.6) + (now < 1), capacity=lambda now: CAPACITY
    ),
    "excess calls hang": Service(duration=uniform(0.2, 0.3), capacity=lambda now: CAPACITY, hangs=True, timeout_s=1),
    "it serves calls that timed out": Service(duration=uniform(0.4, 0.6), capacity=lambda now: CAPACITY, timeout_s=3),
}


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", NEVER_SATURATED)
def test_latency_and_timeouts_alone_cost_no_goodput(name, seed):
    service = NEVER_SATURATED[name]
    limited, fixed = Limited(service, seed).run(45), FixedPool(service, seed, SLOTS).run(45)
    assert limited.goodput(10, 45) >= 0.9 * fixed.goodput(10, 45)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("name", SATURATED)
def test_a_saturated_service_gets_at_most_twice_what_it_can_use(name, seed):
    service = SATURATED[name]
    limited, fixed = Limited(service, seed).run(120), FixedPool(service, seed, CAPACITY).run(120)
    assert limited.goodput(60, 120) >= 0.9 * fixed.goodput(60, 120)
    assert limited.concurrency(60, 120) <= 2 * CAPACITY


@pytest.mark.parametrize("seed", SEEDS)
def test_the_limit_follows_a_capacity_that_drops_to_a_tenth_and_returns(seed):
    service = Service(duration=uniform(0.8, 1.2), capacity=lambda now: CAPACITY if 10 < now < 70 else 10 * CAPACITY)
    limited = Limited(service, seed).run(100)
    assert limited.concurrency(45, 70) <= 2 * CAPACITY
    assert limited.goodput(45, 70) >= 0.9 * CAPACITY
    assert limited.goodput(78, 83) >= 0.9 * 10 * CAPACITY
    assert limited.goodput(83, 100) >= 0.9 * 10 * CAPACITY


@pytest.mark.parametrize("seed", SEEDS)
def test_calls_that_become_slower_get_their_concurrency_back(seed):
    service = Service(duration=lambda random, now: random.uniform(0.5, 1.5) * (1 if now < 10 else 10))
    limited = Limited(service, seed).run(200)
    assert limited.limiter.limit is None
    assert limited.concurrency(100, 200) == SLOTS


@pytest.mark.parametrize("seed", SEEDS)
def test_the_concurrency_returns_after_an_outage(seed):
    service = Service(duration=lambda random, now: 100 if 5 < now < 35 else random.uniform(0.5, 1.5), timeout_s=3)
    assert Limited(service, seed).run(65).concurrency(55, 65) >= 0.9 * SLOTS


def test_runs_of_an_hour_do_not_hold_back_the_short_runs_of_their_handler():
    durations = chain(repeat(0.2, 50), repeat(3600.0, 200), repeat(0.2))
    limited = Limited(Service(duration=lambda random, now: next(durations)), 0).run(40)
    assert limited.goodput(20, 40) >= 0.9 * (SLOTS - 200) / 0.2


def test_local_work_is_never_limited():
    limiter, now = Limiter(), 0.0
    for running, run_s in [(1, 0.0001)] * 5_000 + [(500, 0.01)] * 500:
        position = limiter.position
        limiter.started(running, now)
        now += run_s
        limiter.ended(running, position, run_s, now)
        limiter.succeeded(running)
        limiter.update(now)
        assert limiter.limit is None


def test_the_scheduler_applies_the_limit_and_gives_its_reason():
    scheduled = Scheduled(SATURATED["it queues"], 0).run(30)
    assert scheduled.concurrency(20, 30) <= 2 * CAPACITY
    assert any(reason.why.startswith("the service is saturated") for reason in scheduled.scheduler.reports.reasons())


def test_the_scheduler_keeps_its_slots_full_despite_timeouts():
    assert Scheduled(NEVER_SATURATED["one page in 50 hangs"], 0).run(8).concurrency(2, 8) >= 0.99 * SLOTS
