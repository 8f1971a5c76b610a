"""How many threads and io processes, with which reason; what a machine that is short of memory or cores does to it."""

from __future__ import annotations

import pytest

from quorate.executor.scheduling.capacity.pressure import CALM_S, Pressure
from quorate.executor.scheduling.capacity.reserve import Arrivals, reserve
from quorate.executor.scheduling.lanes.handler_queue import HandlerQueue
from quorate.executor.scheduling.pools.instructions import Resize
from quorate.executor.scheduling.pools.pool import Pool
from quorate.executor.scheduling.pools.runner_load import RunnerLoad, RunnerState, SlotBatch
from quorate.executor.scheduling.pools.sizing import THREADS_MAX, THREADS_MIN, Sizing
from quorate.executor.values.stats import MemoryUse
from quorate.executor.values.task import Form, Lane, Level, Sample, Task

WEB = Sample(0.0205, 0.0005, 0.02)


@pytest.fixture
def pool() -> Pool:
    pool = Pool(Form.THREADS, slots_per_runner=8, cores=2)
    runner = RunnerLoad(1, Form.THREADS, slots=8, started_s=0.0)
    runner.state = RunnerState.READY
    pool.runners[1] = runner
    return pool


@pytest.fixture
def sizing(pool: Pool) -> Sizing:
    return Sizing(pool, cores=2)


def fill(pool: Pool, *, running: int, waiting: int, now: float) -> None:
    queue = HandlerQueue("web", "", alone=False, form=pool.form, lane=Lane.IO_SHORT)
    for number in range(running):
        batch = SlotBatch(
            number,
            [Task(number, number, 1, "web", b"")],
            queue,
            queued_at_s=now,
            sent_s=now,
            estimate_s=0.02,
            is_long=False,
            is_unknown=False,
            is_brief=False,
        )
        pool.occupy(pool.runners[1], batch)
    if waiting:
        tasks = [Task(100 + n, n, 1, "web", b"") for n in range(waiting)]
        pool.lanes[Lane.IO_SHORT].add(queue, tasks, Level.NORMAL, now)


def test_threads_that_mostly_wait_are_as_many_as_keep_a_core_three_quarters_busy(pool: Pool, sizing: Sizing) -> None:
    sizing.measured([WEB] * 4, 64)
    fill(pool, running=8, waiting=5, now=0.0)
    ((decision, why),) = sizing.tick(1.0)
    assert (decision, pool.slots_per_runner, pool.slots) == ("threads 8 -> 31", 31, 31)
    assert "40.0 times" in why


@pytest.mark.parametrize(("wall_s", "tasks", "threads"), [(1.0, 4, THREADS_MAX), (1.0, 3, 9), (0.1, 8, 9)])
def test_few_tasks_say_how_many_threads_there_should_be_if_they_took_long(
    pool: Pool, sizing: Sizing, wall_s: float, tasks: int, threads: int
) -> None:
    """Else the first calls of a second each would be followed by one thread more each half second."""
    sizing.measured([Sample(wall_s, 0.001, wall_s - 0.001)] * tasks, tasks)
    fill(pool, running=8, waiting=500, now=0.0)
    pool.lanes[Lane.IO_SHORT].median_wait_s = 0.2
    sizing.tick(1.0)
    assert pool.slots_per_runner == threads


def test_they_stay_as_they_are_while_nothing_waits(pool: Pool, sizing: Sizing) -> None:
    sizing.measured([WEB] * 4, 64)
    fill(pool, running=6, waiting=0, now=0.0)
    assert (sizing.tick(1.0), pool.slots_per_runner) == ([], 8)


def test_more_are_added_while_tasks_wait_longer_than_a_tenth_of_their_run(pool: Pool, sizing: Sizing) -> None:
    sizing.measured([Sample(0.02, 0.02)] * 4, 64)  # by the first guess four would do
    fill(pool, running=8, waiting=5, now=0.0)
    pool.lanes[Lane.IO_SHORT].median_wait_s = 0.2
    sizing.tick(1.0)
    assert pool.slots_per_runner == 9


def test_none_is_added_when_the_core_is_used_up(pool: Pool, sizing: Sizing) -> None:
    fill(pool, running=8, waiting=5, now=0.0)
    pool.lanes[Lane.IO_SHORT].median_wait_s = 0.2
    sizing.gil_wait_s = 0.01
    for second in range(1, 20):
        sizing.measured([Sample(0.01, 0.01)], 98)
        sizing.tick(float(second))
    assert pool.slots_per_runner < 14


def test_idle_threads_go_one_by_one(pool: Pool, sizing: Sizing) -> None:
    pool.slots_per_runner = pool.slots = 20
    for tick in range(200):
        sizing.tick(tick / 2)
    assert pool.slots_per_runner == 20 - 14


def test_they_never_leave_their_bounds(pool: Pool, sizing: Sizing) -> None:
    sizing.measured([Sample(10.0, 0.0001, 10.0)] * 4, 64)
    fill(pool, running=8, waiting=5, now=0.0)
    sizing.tick(1.0)
    assert pool.slots_per_runner == THREADS_MAX
    sizing.total_max = 12
    sizing.tick(2.0)
    assert pool.slots_per_runner == 12
    for tick in range(4, 4_000):
        pool.busy = 0
        pool.lanes[Lane.IO_SHORT].queued = 0
        sizing.tick(tick / 2)
    assert pool.slots_per_runner == THREADS_MIN


def test_a_core_that_is_used_up_for_half_a_minute_gets_another_process(pool: Pool, sizing: Sizing) -> None:
    decisions = []
    for second in range(1, 60):
        sizing.measured([Sample(0.01, 0.01)], 98)
        decisions += [text for text, _ in sizing.tick(float(second)) if text.startswith("processes")]
    assert decisions == ["processes 1 -> 2"]
    assert pool.slots == 2 * pool.slots_per_runner


def test_runners_are_told_their_new_size_and_the_first_has_the_places_of_spares(pool: Pool, sizing: Sizing) -> None:
    pool.slots_per_runner, pool.slots, pool.running_long = 10, 10, 11
    assert sizing.fit() == [Resize(runner=1, slots=12)]


@pytest.mark.parametrize(
    ("slots", "short", "long", "expected"),
    [
        (3, 0.0, 0.0, 1),  # never none
        (3, 0.05, 40.0, 1),
        (8, 1.2, 0.0, 3),  # 1.2 and a root of it
        (8, 1.2, 1.5, 3),
        (8, 2.0, 4.5, 3),  # long work needs 5 of 8
        (8, 3.4, 6.0, 3),  # what short work uses anyway is not given up
        (3, 9.0, 0.0, 2),  # and one place is always left for long work
        (2, 9.0, 9.0, 1),
    ],
)
def test_the_reserve_follows_the_load(slots: int, short: float, long: float, expected: int) -> None:
    assert reserve(slots=slots, short=short, long=long) == expected


def test_arrivals_are_seconds_of_work_a_second_over_windows_of_five() -> None:
    arrivals = Arrivals()
    assert not arrivals.update_rates(0.0)
    arrivals.add(10.0, is_long=True)
    assert not arrivals.update_rates(4.0)
    assert arrivals.update_rates(5.0)
    assert (arrivals.short, arrivals.long) == (0.0, 2.0)
    assert arrivals.update_rates(10.0)
    assert arrivals.long == 1.0


def test_short_of_memory_is_told_once_and_ends_later_than_it_began() -> None:
    pressure = Pressure()
    told = [bool(pressure.update(MemoryUse(used, 100), 0.0, 2, 0.0)) for used in (50, 81, 90, 78, 74)]
    assert told == [False, True, False, False, True]
    assert not pressure.is_short_of_memory


def late(pressure: Pressure, now: float) -> float:
    """The executor's thread comes round 80 ms late for a while."""
    for _ in range(100):
        now += 0.13
        pressure.record_turn(now, is_busy=True)
    return now


def test_one_long_place_is_closed_when_cores_are_short_and_the_executor_itself_is_late() -> None:
    pressure = Pressure()
    now = late(pressure, 100.0)
    assert pressure.update(MemoryUse(10, 100), 50.0, 4, now)
    assert pressure.closed_long_slots == 1
    assert not pressure.update(MemoryUse(10, 100), 50.0, 3, now + 1.0)
    pressure.update(MemoryUse(10, 100), 5.0, 3, now + 2.0)
    assert pressure.update(MemoryUse(10, 100), 5.0, 3, now + 2.0 + CALM_S)
    assert pressure.closed_long_slots == 0


def test_two_long_places_stay_open_whatever_happens() -> None:
    pressure = Pressure()
    now = late(pressure, 100.0)
    assert not pressure.update(MemoryUse(10, 100), 90.0, 2, now)


def test_an_idle_executor_that_turns_rarely_is_not_late() -> None:
    pressure = Pressure()
    for second in range(100, 200):
        pressure.record_turn(float(second), is_busy=False)
    assert pressure.lag_s == 0.0
